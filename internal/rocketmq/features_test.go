//go:build full || long

package rocketmq

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestPrivateBroker shares one broker among the tests that need a broker of
// their own. It has no index and only two delay levels. The last subtest kills
// it.
func TestPrivateBroker(t *testing.T) {
	t.Parallel()

	const levels = "1s 2s"
	stack := stacktest.Private(t, devstack.Options{
		BrokerConfig: map[string]string{"messageIndexEnable": "false", "messageDelayLevel": levels},
	})

	t.Run("delay levels", func(t *testing.T) { testDelayLevels(t, stack.Nameservers(), levels) })
	t.Run("visible without an index", func(t *testing.T) { testVisibleWithoutIndex(t, stack) })
	t.Run("start is asked once", func(t *testing.T) { testStartIsAskedOnce(t, stack) })
	t.Run("publishing while it is stopped", func(t *testing.T) { testPublishToStoppedBroker(t, stack) })
}

func TestMoreDelayLevels(t *testing.T) {
	t.Parallel()
	testDelayLevels(t, impatient(t), nineteenLevels)
}

// A broker has the levels in its messageDelayLevel. For a higher level it would
// use its last one, so the client refuses it.
func testDelayLevels(t *testing.T, nameservers []string, levels string) {
	f := newFixture(t, nameservers, transportNative, nil)

	m := f.plain(0)
	m.DelayLevel = len(strings.Fields(levels))
	if wrong := f.client.Refusals(t.Context(), &m); len(wrong) > 0 {
		t.Errorf("level %d: got %v, want no refusal", m.DelayLevel, wrong)
	}

	f.publish(m)
	f.awaitVisible(m.Queue, 1)

	refusal := fmt.Sprintf("must be a level from 1 to %d: %s", m.DelayLevel, levels)
	m.DelayLevel++
	wrong := f.client.Refusals(t.Context(), &m)
	if len(wrong) != 1 || !wantField(txn.FieldDelayLevel, refusal)(wrong[0]) {
		t.Errorf("level %d: got %v, want %q", m.DelayLevel, wrong, refusal)
	}
}

// TestMissingTopicStaysMissing: some brokers create topics automatically. They
// must not do so for messages of the service, because a topic that was deleted
// would come back with other queues.
func TestMissingTopicStaysMissing(t *testing.T) {
	t.Parallel()
	for _, transport := range transports {
		t.Run(string(transport), func(t *testing.T) {
			f := newFixture(t, impatient(t), transport, nil)
			for name, send := range map[string]func(m txn.Message) error{
				"half": func(m txn.Message) error {
					_, err := f.client.SendHalf(t.Context(), m)
					return err
				},
				"outbox": func(m txn.Message) error { return f.client.Send(t.Context(), m, time.Time{}) },
				"batch": func(m txn.Message) error {
					return f.client.SendBatch(t.Context(), []*txn.Message{&m, &m}, time.Time{})
				},
				"one-way": func(m txn.Message) error {
					if err := f.client.PublishOneWay([]txn.Message{m}); err != nil {
						return err
					}
					if err := f.client.Probe(t.Context(), m.Queue.Broker); err != nil {
						return err
					}
					// A one-way send gets no answer, so return the error that the
					// loop expects.
					return &txn.SendError{Reason: txn.ReasonNoQueue}
				},
			} {
				m := f.message(0)
				m.Topic = "missing-" + remoting.UniqKey()
				if err := send(m); txn.ReasonOf(err) != txn.ReasonNoQueue {
					t.Errorf("%s: got %v, want that the topic is not there", name, err)
				}

				config, err := f.reader.Admin().TopicConfig(t.Context(), m.Queue.Broker, m.Topic)
				if !remoting.IsCode(err, remoting.CodeTopicNotExist) {
					t.Errorf("%s: the broker has created the topic: %+v, %v", name, config, err)
				}
			}
		})
	}
}

// TestLateQuorum: DLedger replicates this broker, and its followers are frozen.
// The leader cannot confirm a message, but has it in its log, so the client
// must not say that it is not stored. When the followers continue, the message
// becomes visible.
func TestLateQuorum(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{})
	group, err := rig.StartGroup(t.Context(), stack, "replicated", nil)
	if err != nil {
		t.Fatal(err)
	}

	for _, transport := range transports {
		t.Run(string(transport), func(t *testing.T) {
			f := newFixture(t, stack.Nameservers(), transport, nil)
			m := f.message(0)
			m.Queue.Broker = "replicated"
			await.Success(t, 30*time.Second, func() error { return f.client.Send(t.Context(), m, time.Time{}) })

			leader, err := group.Leader(t.Context())
			if err != nil {
				t.Fatal(err)
			}

			pause := func(stop bool) {
				for i := range group.Members() {
					switch {
					case i != leader && stop:
						group.Member(i).Pause()
					case i != leader:
						group.Member(i).Resume()
					}
				}
			}
			pause(true)
			defer pause(false)

			late := m
			late.UniqKey = f.client.NewUniqKey()
			sends := map[string]func() error{
				"half": func() error {
					_, err := f.client.SendHalf(t.Context(), late)
					return err
				},
				"outbox": func() error { return f.client.Send(t.Context(), late, time.Time{}) },
				"publish": func() error {
					_, err := f.client.Publish(t.Context(), []txn.Message{f.onReplicated()})
					return err
				},
			}

			outcomes := make(chan error, len(sends))
			for name, send := range sends {
				go func() {
					err := send()
					if !txn.IsMaybeSent(err) || !strings.Contains(err.Error(), "in-sync replicas not enough") {
						outcomes <- fmt.Errorf("%s: got %w, want that it may be stored", name, err)
						return
					}
					outcomes <- nil
				}()
			}

			for range sends {
				if err := <-outcomes; err != nil {
					t.Error(err)
				}
			}

			pause(false)
			await.Success(t, time.Minute, func() error {
				copies, err := f.client.Visible(t.Context(), late, -1, time.Now().Add(-time.Minute), true)
				if err == nil && copies.Whole != 1 {
					err = errors.New("what the leader had in its log is not visible")
				}
				return err
			})
		})
	}
}

func (f *fixture) onReplicated() txn.Message {
	m := f.plain(0)
	m.Queue.Broker = "replicated"
	return m
}
