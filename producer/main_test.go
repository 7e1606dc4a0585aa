package producer_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/producer"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(stacktest.With(m)) }

// shop is a producer with its topic, and a separate client that reads the topic.
type shop struct {
	*producer.Producer
	t      *testing.T
	config producer.Config
	timing txn.Timing
	reader *remoting.Client // belongs to another group, so it gets no check-backs
	topic  string
}

func newShop(t *testing.T, nameservers []string, l producer.Listener) *shop {
	t.Helper()
	return newShopWithTiming(t, nameservers, l, patient.Timing())
}

// patientCommits returns the timing for tests that expect Result.Visible. A commit
// that misses WriteTimeout goes on in the background. Other tests keep that
// timeout, because it is a part of the lease for which their deliveries wait.
func patientCommits() txn.Timing {
	timing := patient.Timing()
	timing.WriteTimeout = patient.Timeout
	return timing
}

func newShopWithTiming(t *testing.T, nameservers []string, l producer.Listener, timing txn.Timing) *shop {
	t.Helper()

	s := &shop{t: t, timing: timing, topic: "producer-" + remoting.UniqKey()}

	var err error
	s.reader, err = remoting.New(remoting.Config{
		Nameservers:  nameservers,
		Group:        "reader-" + s.topic,
		DialTimeout:  patient.Timeout,
		ReplyTimeout: patient.Timeout,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.reader.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.reader.Close(context.Background()) })

	await.Success(t, 30*time.Second, func() error { return s.reader.Admin().CreateTopic(t.Context(), s.topic, 4) })

	s.config = producer.Config{
		NameServers: nameservers,
		Group:       "group-" + s.topic,
		Listener:    l,
		Logger:      slog.New(slog.DiscardHandler),
	}
	s.Producer = s.open()
	return s
}

// open returns another producer of the same group.
func (s *shop) open() *producer.Producer {
	s.t.Helper()
	p, err := producer.NewWithTiming(s.config, s.timing)
	if err != nil {
		s.t.Fatal(err)
	}

	// After a failed test, a delivery may never end.
	s.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patient.Timeout)
		defer cancel()
		_ = p.Close(ctx)
	})

	return p
}

// message returns a message with all fields that transactions allow.
func (s *shop) message(body string) *producer.Message {
	return &producer.Message{
		Topic: s.topic,
		Tag:   "created",
		Keys:  []string{"order-1", "größe-2"},
		Body:  []byte(body),
		Properties: map[string]string{
			"region":      "Köln",
			"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
		},
	}
}

// visibleMessages returns the messages that consumers can see, by message id,
// each with its queues.
func (s *shop) visibleMessages() map[string][]remoting.Message {
	s.t.Helper()
	ctx := context.Background()
	route, err := s.reader.RefreshRoute(ctx, s.topic)
	if err != nil {
		s.t.Fatal(err)
	}

	found := make(map[string][]remoting.Message)
	for _, q := range route.Queues {
		for id := range q.Read {
			end, err := s.reader.Reader().MaxOffset(ctx, q.Broker, s.topic, id)
			if err != nil {
				s.t.Fatal(err)
			}
			for offset := int64(0); offset < end; {
				got, err := s.reader.Reader().Pull(ctx, q.Broker, "reader", s.topic, id, offset, 1024, 0)
				if err != nil || got.NextOffset <= offset {
					s.t.Fatalf("reading queue %d from %d: next %d, %v", id, offset, got.NextOffset, err)
				}
				for _, m := range got.Messages {
					found[m.UniqKey()] = append(found[m.UniqKey()], m)
				}
				offset = got.NextOffset
			}
		}
	}
	return found
}

// awaitVisible waits until consumers see exactly these messages, once each.
func (s *shop) awaitVisible(limit time.Duration, want ...producer.Result) {
	s.t.Helper()

	ids := make([]string, len(want))
	for i, r := range want {
		ids[i] = r.MessageID
	}
	slices.Sort(ids)

	var found map[string][]remoting.Message
	await.Success(s.t, limit, func() error {
		found = s.visibleMessages()
		if got := slices.Sorted(maps.Keys(found)); !slices.Equal(got, ids) {
			return fmt.Errorf("got %d messages %v, want %d: %v", len(got), got, len(ids), ids)
		}
		return nil
	})

	for _, r := range want {
		copies := found[r.MessageID]
		got := producer.Queue{Broker: r.Queue.Broker, ID: int(copies[0].QueueID)}
		if len(copies) != 1 || got != r.Queue {
			s.t.Errorf("%s: got %d copies, the first in queue %s, want one in queue %s",
				r.MessageID, len(copies), got, r.Queue)
		}
	}
}

// listener answers as its functions do, and records the message ids of check-backs.
type listener struct {
	execute func(m *producer.Message, arg any) producer.State
	check   func(m *producer.Message) producer.State

	mu    sync.Mutex
	asked map[string]int
}

func (l *listener) ExecuteLocalTransaction(_ context.Context, m *producer.Message, arg any) producer.State {
	return l.execute(m, arg)
}

func (l *listener) CheckLocalTransaction(_ context.Context, m *producer.Message) producer.State {
	l.mu.Lock()
	if l.asked == nil {
		l.asked = make(map[string]int)
	}
	l.asked[m.ID]++
	l.mu.Unlock()

	return l.check(m)
}

func (l *listener) timesAsked(id string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.asked[id]
}

// answerWithArg answers each transaction with its argument.
func answerWithArg(_ *producer.Message, arg any) producer.State {
	state, _ := arg.(producer.State)
	return state
}

// answerCommit answers every check-back with Commit.
func answerCommit(*producer.Message) producer.State { return producer.Commit }

// finish closes the producers, which wait for their deliveries. It returns when
// the broker's queues show all that they have sent.
func (s *shop) finish(producers ...*producer.Producer) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	for _, p := range producers {
		if err := p.Close(ctx); err != nil {
			s.t.Fatal(err)
		}
	}

	// One thread fills the queues in the order of the log, so a new half
	// message comes last.
	broker := devstack.BrokerName(0)
	var last remoting.SendResult
	await.Success(s.t, time.Minute, func() (err error) {
		last, err = s.reader.Sender().Send(ctx, broker, &remoting.SendRequest{
			Topic: s.topic,
			Half:  true,
			Body:  []byte("last"),
		})
		return err
	})
	await.True(s.t, time.Minute, "the queues have followed the log", func() bool {
		end, err := s.reader.Reader().MaxOffset(ctx, broker, remoting.HalfTopic, 0)
		return err == nil && end > last.QueueOffset
	})

	_ = s.reader.Sender().EndTransaction(ctx, broker, &remoting.EndRequest{
		UniqKey:         last.UniqKey,
		CommitLogOffset: last.CommitLogOffset,
		HalfQueueOffset: last.QueueOffset,
		Decision:        remoting.Rollback,
	})
}
