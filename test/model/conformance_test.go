package model

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
	"github.com/txsvc/txsvc/test/model/broker"
	"github.com/txsvc/txsvc/test/model/world"
)

func TestMain(m *testing.M) { os.Exit(stacktest.With(m).Run()) }

// commits lists sequences of END_TRANSACTIONs for one half message, and how
// many copies are visible afterwards.
var commits = []struct {
	name      string
	decisions []txn.Decision
	copies    int
}{
	{"commit", []txn.Decision{txn.DecisionCommit}, 1},
	{
		"each further commit makes one more copy",
		[]txn.Decision{txn.DecisionCommit, txn.DecisionCommit, txn.DecisionCommit},
		3,
	},
	{"rollback", []txn.Decision{txn.DecisionRollback}, 0},
	{"a commit after a rollback is executed", []txn.Decision{txn.DecisionRollback, txn.DecisionCommit}, 1},
	{"a rollback after a commit takes nothing back", []txn.Decision{txn.DecisionCommit, txn.DecisionRollback}, 1},
}

// subject is a broker, real or in memory, with a topic of one queue.
type subject struct {
	Broker

	t     *testing.T
	topic string
	since time.Time
}

func newSubject(t *testing.T, mq Broker, topic string) subject {
	return subject{mq, t, topic, time.Now().Add(-time.Minute)}
}

func (s subject) message() txn.Message {
	return txn.Message{
		UniqKey:  s.NewUniqKey(),
		Topic:    s.topic,
		ShardKey: "k",
		TxID:     "t",
		Kind:     "plain",
		Body:     []byte("{}"),
		Queue:    txn.Queue{Broker: devstack.BrokerName(0)},
	}
}

// half stores the half message of a new message. It waits for a broker that is
// starting.
func (s subject) half() (m txn.Message, h txn.Half) {
	s.t.Helper()

	m = s.message()
	var err error
	_ = await.Poll(time.Minute, func() error {
		h, err = s.SendHalf(context.Background(), m)
		if txn.IsUnsent(err) {
			return err
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}

	return m, h
}

func (s subject) end(h txn.Half, d txn.Decision) error {
	return s.End(context.Background(), h, d, time.Time{})
}

func (s subject) mustEnd(h txn.Half, d txn.Decision) {
	s.t.Helper()
	if err := s.end(h, d); err != nil {
		s.t.Fatalf("%s: %v", d, err)
	}
}

// wantGone checks that neither a commit nor a rollback finds the half message.
func (s subject) wantGone(name string, h txn.Half) {
	s.t.Helper()
	for _, d := range []txn.Decision{txn.DecisionCommit, txn.DecisionRollback} {
		if err := s.end(h, d); txn.ReasonOf(err) != txn.ReasonHalfGone || !txn.IsUnsent(err) {
			s.t.Errorf("%s: the %s got %v, want that the half message is gone", name, d, err)
		}
	}
}

// wantCopies counts the copies of a message, after the index has everything
// that was written to the log so far.
func (s subject) wantCopies(name string, m txn.Message, first int64, want int) {
	s.t.Helper()

	_, probe := s.half()
	s.mustEnd(probe, txn.DecisionRollback)

	err := await.Poll(30*time.Second, func() error {
		reach, err := s.Reach(context.Background(), probe)
		if err == nil && reach != txn.ReachIndex {
			return errors.New("the index probe is not in the index")
		}
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}

	if got, err := s.Visible(context.Background(), m, first, s.since, true); got.Whole != want || err != nil {
		s.t.Errorf("%s: got %d copies, %v, want %d", name, got.Whole, err, want)
	}
}

// conform checks that a broker behaves in the way that the model assumes.
func (s subject) conform() {
	for _, tc := range commits {
		m, h := s.half()
		for _, d := range tc.decisions {
			s.mustEnd(h, d)
		}
		s.wantCopies(tc.name, m, h.CommitLogOffset, tc.copies)
	}

	_, h := s.half()
	h.CommitLogOffset++
	if err := s.end(h, txn.DecisionCommit); txn.ReasonOf(err) != txn.ReasonHalfGone || !txn.IsUnsent(err) {
		s.t.Errorf("the end of a half message that is not there: got %v", err)
	}

	_, h = s.half()
	if err := s.End(context.Background(), h, txn.DecisionCommit, time.Now().Add(-time.Second)); !txn.IsUnsent(err) {
		s.t.Errorf("an end that is too late: got %v", err)
	}

	m := s.message()
	if err := s.Send(context.Background(), m, time.Time{}); err != nil {
		s.t.Error(err)
	}
	s.wantCopies("a message without a half message", m, txn.NoHalf, 1)

	s.conformOffsets()
}

// conformOffsets checks that the broker compares no ids, and that the client
// does when the offsets came over another connection.
func (s subject) conformOffsets() {
	m, h := s.half()

	other := h
	other.UniqKey = s.NewUniqKey()
	other.TransactionID = ""
	s.mustEnd(other, txn.DecisionCommit)
	s.wantCopies("a commit with another id", m, h.CommitLogOffset, 1)

	other.Connection = 0
	s.wantGone("another id, with offsets from a row", other)

	h.Connection++
	h.FromCheck = true
	if err := s.end(h, txn.DecisionRollback); !txn.IsUnsent(err) {
		s.t.Errorf("a rollback after a check-back on another connection: got %v, want that it is not sent", err)
	}

	s.mustEnd(h, txn.DecisionCommit)
	s.wantCopies("a further commit, with offsets from another connection", m, h.CommitLogOffset, 2)
}

// conformPowerCut checks a broker that loses the end of its log. mark records the
// present end of the log. Its result cuts the log there, and starts the broker
// again.
func (s subject) conformPowerCut(mark func() (cut func())) {
	committed, first := s.half()
	cut := mark()
	_, lost := s.half()
	s.mustEnd(first, txn.DecisionCommit)
	cut()

	successor, second := s.half()
	if second.CommitLogOffset != lost.CommitLogOffset || second.QueueOffset != lost.QueueOffset {
		s.t.Errorf("the first half message after the cut: got %+v, want the offsets of %+v", second, lost)
	}

	s.wantGone("a half message that was cut", lost)
	s.wantCopies("the half message that has its offsets now", successor, second.CommitLogOffset, 0)
	s.wantCopies("a message that was cut", committed, first.CommitLogOffset, 0)

	s.mustEnd(first, txn.DecisionCommit)
	s.wantCopies("its half message is committed again", committed, first.CommitLogOffset, 1)
}

// nopObserver is a broker.Observer that ignores all events.
type nopObserver struct{}

func (nopObserver) Confirmed(txn.Message)                     {}
func (nopObserver) Consumed(string, broker.Copy)              {}
func (nopObserver) Cut(broker.Copy, bool)                     {}
func (nopObserver) Visible(broker.Copy)                       {}
func (nopObserver) Ended(txn.Half, txn.Message, txn.Decision) {}

func TestModelOfTheBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := world.New(1, false)
		cluster := broker.New(w, broker.Config{
			Timing:          timing(),
			Brokers:         []string{devstack.BrokerName(0)},
			Queues:          1,
			CheckAfter:      time.Hour,
			CheckInterval:   time.Hour,
			MaxChecks:       1,
			OpBatchInterval: time.Second,
			IndexLag:        20 * time.Millisecond,
		}, nopObserver{})
		s := newSubject(t, cluster.Connect(world.NewLife(w, "p1"), 1), topic)

		s.conform()
		s.conformPowerCut(func() func() {
			marked := time.Now()
			return func() {
				cluster.PowerCut(devstack.BrokerName(0), time.Since(marked))
				cluster.Restart(devstack.BrokerName(0))
			}
		})

		w.End()
		time.Sleep(3 * time.Hour)
	})
}

func TestRealBroker(t *testing.T) { connect(t, stacktest.Shared(t).Nameservers).conform() }

// connect creates a topic on a real broker, and connects to it like the service.
func connect(t *testing.T, nameservers []string) subject {
	t.Helper()

	reader, err := remoting.New(remoting.Config{
		Nameservers: nameservers, Group: "model-" + remoting.UniqKey(),
		DialTimeout: patient.Timeout, ReplyTimeout: patient.Timeout,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := reader.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer reader.Close(context.Background()) //nolint:errcheck // the test is over

	topic := "model-" + remoting.UniqKey()
	if err := reader.Admin().CreateTopic(t.Context(), topic, 1); err != nil {
		t.Fatal(err)
	}

	c, err := rocketmq.New(rocketmq.Config{
		Nameservers: nameservers, Group: topic, Timing: patient.Timing(), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(t.Context(), []string{topic}, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) })

	return newSubject(t, c, topic)
}
