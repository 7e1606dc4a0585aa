package rocketmq

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// plain returns a message without a transaction, with every other field that a
// message can have.
func (f *fixture) plain(queue int) txn.Message {
	m := f.message(queue)
	m.TxID = ""
	m.Kind = ""
	return m
}

func newPublishFixture(t *testing.T) *fixture {
	t.Helper()
	t.Parallel()
	return newFixture(t, stacktest.Shared(t).Nameservers, transportNative, nil)
}

func (f *fixture) publish(list ...txn.Message) {
	f.t.Helper()
	status, err := f.client.Publish(f.t.Context(), list)
	if err != nil || status != txn.SendOK {
		f.t.Fatalf("got status %s, error %v; want SEND_OK", status, err)
	}
}

// assertPlain compares a message with the one that was sent, without the
// properties that the broker adds.
func (f *fixture) assertPlain(want txn.Message, got remoting.Message) {
	f.t.Helper()
	wantProperties := consumerProperties(want)
	wantProperties["KEYS"] = strings.Join(want.Keys, " ")
	delete(wantProperties, "TX_ID")
	delete(wantProperties, "TX_KIND")

	gotProperties := propertyMap(got)
	for name := range gotProperties {
		switch name { // the broker adds these, depending on how the message was sent
		case "CLUSTER", "MSG_REGION", "TRACE_ON", "WAIT", "DELAY", "REAL_TOPIC", "REAL_QID",
			"TIMER_DELIVER_MS", "TIMER_OUT_MS", "TIMER_ENQUEUE_MS", "TIMER_DEQUEUE_MS", "TIMER_ROLL_TIMES":
			delete(gotProperties, name)
		}
	}

	diff := cmp.Diff(wantProperties, gotProperties)
	if diff != "" || !bytes.Equal(got.Body, want.Body) || got.Topic != want.Topic {
		f.t.Errorf("body %q of topic %s, properties (-want +got):\n%s", got.Body, got.Topic, diff)
	}
}

func TestPublish(t *testing.T) {
	f := newPublishFixture(t)
	m := f.plain(2)
	f.publish(m)
	f.assertPlain(m, f.awaitVisible(m.Queue, 1)[0])
}

func TestPublishBatch(t *testing.T) {
	f := newPublishFixture(t)
	var list []txn.Message
	for i := range 20 {
		m := f.plain(3)
		m.Body = fmt.Appendf(nil, "%d 世", i)
		m.Tag = "tag-" + strconv.Itoa(i)
		list = append(list, m)
	}

	f.publish(list...)
	for i, got := range f.awaitVisible(list[0].Queue, len(list)) {
		f.assertPlain(list[i], got)
	}
}

func TestPublishOneWay(t *testing.T) {
	f := newPublishFixture(t)
	single := f.plain(1)
	batch := []txn.Message{f.plain(1), f.plain(1)}

	if err := f.client.PublishOneWay([]txn.Message{single}); err != nil {
		t.Fatal(err)
	}
	f.assertPlain(single, f.awaitVisible(single.Queue, 1)[0])

	if err := f.client.PublishOneWay(batch); err != nil {
		t.Fatal(err)
	}
	for i, got := range f.awaitVisible(single.Queue, 3)[1:] {
		f.assertPlain(batch[i], got)
	}
}

// A delayed message appears in the queue that it was sent to, and not before
// its time.
func TestPublishDelayed(t *testing.T) {
	t.Parallel()
	for name, delay := range map[string]func(m *txn.Message) time.Time{
		"level": func(m *txn.Message) time.Time {
			m.DelayLevel = 1
			return time.Now().Add(time.Second)
		},
		"time": func(m *txn.Message) time.Time {
			m.DeliverAt = time.Now().Add(2500 * time.Millisecond)
			return m.DeliverAt
		},
		"past": func(m *txn.Message) time.Time {
			m.DeliverAt = time.Now().Add(-time.Hour)
			return time.Now()
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newPublishFixture(t)
			m := f.plain(3)
			notBefore := delay(&m)

			f.publish(m)
			left := max(time.Until(notBefore), 0)
			took := await.Measure(func() { f.awaitVisible(m.Queue, 1) })

			got := f.awaitVisible(m.Queue, 1)[0]
			f.assertPlain(m, got)

			if early := notBefore.Sub(time.UnixMilli(got.StoredAt)); early > time.Millisecond {
				t.Errorf("stored in its queue %s before its time", early)
			}
			if late := took - left; late > 5*time.Second {
				t.Errorf("visible %s after its time", late)
			}
		})
	}
}

func wantField(field, words string) func(error) bool {
	return func(err error) bool {
		e, ok := errors.AsType[*txn.SendError](err)
		return ok && e.Reason == txn.ReasonInvalid && e.Field == field && strings.Contains(e.Detail, words)
	}
}

func TestPublishIsRefused(t *testing.T) {
	f := newPublishFixture(t)
	for name, tc := range map[string]struct {
		change func(m *txn.Message)
		check  func(error) bool
	}{
		"too far ahead": {
			func(m *txn.Message) { m.DeliverAt = time.Now().Add(73 * time.Hour) },
			wantField(txn.FieldDeliverAt, "timerMaxDelaySec"),
		},
		"no such queue": {func(m *txn.Message) { m.Queue.ID = topicQueues }, txn.IsUnsent},
		"no such topic": {func(m *txn.Message) { m.Topic = "no-such-topic" }, isUnavailable("no-such-topic")},
		"no broker":     {func(m *txn.Message) { m.Queue.Broker = "broker-x" }, txn.IsUnsent},
		"large body":    {func(m *txn.Message) { m.Body = make([]byte, 4<<20+1) }, hasReason(txn.ReasonTooLarge)},
	} {
		m := f.plain(1)
		tc.change(&m)
		if _, err := f.client.Publish(t.Context(), []txn.Message{m}); !tc.check(err) {
			t.Errorf("%s: got %v", name, err)
		}
	}

	large := []txn.Message{f.plain(1), f.plain(1)}
	large[0].Body = make([]byte, 2<<20)
	large[1].Body = make([]byte, 2<<20)
	if _, err := f.client.Publish(t.Context(), large); !hasReason(txn.ReasonTooLarge)(err) {
		t.Errorf("large batch: got %v, want payload_too_large", err)
	}

	f.assertNothingVisible()
}

// Size returns the number of bytes that the broker counts for a message in a batch.
func TestSize(t *testing.T) {
	f := newPublishFixture(t)
	list := []txn.Message{f.plain(0), f.plain(0)}
	rest := txn.MaxMessageSize - f.client.Size(&list[0]) - f.client.Size(&list[1])

	// Each message has room for its group, but the batch does not.
	list[0].Body = append(list[0].Body, make([]byte, rest/2)...)
	list[1].Body = append(list[1].Body, make([]byte, rest-rest/2)...)
	f.publish(list...)

	list[0].Body = append(list[0].Body, 'x')
	if _, err := f.client.Publish(t.Context(), list); !hasReason(txn.ReasonTooLarge)(err) {
		t.Errorf("one byte more: got %v, want payload_too_large", err)
	}
}

// A batch of usual messages fits its first buffer, whatever the length of their ids.
func TestUsualSize(t *testing.T) {
	f := newPublishFixture(t)
	f.publish(f.plain(0)) // the broker's stamp is known from now on

	for _, length := range []int{1, 36, 128} {
		m := f.message(0)
		m.TxID, m.ShardKey = strings.Repeat("i", length), strings.Repeat("k", length)
		m.Keys, m.Properties = nil, nil

		size := f.client.batchRequest([]*txn.Message{&m}, true).Size()
		if got := usualSize(&m); got < size || got > size+100 {
			t.Errorf("ids of %d bytes: got %d for a message of %d bytes", length, got, size)
		}
	}
}
