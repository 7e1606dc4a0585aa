package repair

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// proxiedWorld is a world behind a proxy that lists only the broker "a".
type proxiedWorld struct {
	*world
	ReceiptStore
	watch *Watch

	topicType   txn.TopicType
	exchangeErr error
	logged      strings.Builder
}

func newProxiedWorld(topicType txn.TopicType) *proxiedWorld {
	w := &proxiedWorld{world: newWorld(), topicType: topicType}

	fake := &deliverytest.World{}
	timing := txn.DefaultTiming()
	log := slog.New(slog.NewTextHandler(&w.logged, nil))
	sending := courier.New(courier.Ports{Health: fake.Health(), Connection: w.Connection}, timing, deliverytest.NewMetrics(), log)

	ports := WatchPorts{Store: w, Proxy: w, Receipts: w, Courier: sending, Scheduler: worker.NewScheduler(), Wake: func() {}}
	w.watch = NewWatch(ports, Config{}, timing, prometheus.NewRegistry(), log)

	return w
}

func (*proxiedWorld) TakeReceipts(string) txn.Receipts                      { return txn.Receipts{} }
func (*proxiedWorld) LearnReceipts(string, string, []txn.HighOffset) uint64 { return 1 }
func (*proxiedWorld) ProbeLog(context.Context, string) error                { return nil }
func (*proxiedWorld) MissedCheckbacks() (time.Time, bool)                   { return time.Time{}, true }
func (w *proxiedWorld) TopicType(string) txn.TopicType                      { return w.topicType }
func (*proxiedWorld) FlushMarks(context.Context) error                      { return nil }
func (*proxiedWorld) RecordPresence(context.Context, string, bool) error    { return nil }

func (w *proxiedWorld) ExchangeReceipts(
	_ context.Context, broker string, _ txn.Receipts, _ time.Time,
) (txn.KnownBroker, []txn.HighOffset, error) {
	return txn.KnownBroker{Name: broker}, nil, w.exchangeErr
}

// TestFailedFirstStepWarns: the log says why all messages wait.
func TestFailedFirstStepWarns(t *testing.T) {
	w := newProxiedWorld(txn.TopicFIFO)
	w.exchangeErr = errors.New("permission denied")

	w.watch.Step(t.Context(), txn.Group{Broker: "a"})

	if got := w.logged.String(); !strings.Contains(got, "WARN") || !strings.Contains(got, "permission denied") {
		t.Errorf("got the log %q, want a warning with the error", got)
	}
}

// TestUnlistedBrokerIsReleased: rows that need other queues are not held for ever.
func TestUnlistedBrokerIsReleased(t *testing.T) {
	for name, tc := range map[string]struct {
		broker    string
		topicType txn.TopicType
		wantHeld  bool
	}{
		"the topic was NORMAL":        {txn.AnyQueue.Broker, txn.TopicFIFO, false},
		"the topic has become NORMAL": {"b", txn.TopicNormal, false},
		"the broker is only away":     {"b", txn.TopicFIFO, true},
	} {
		w := newProxiedWorld(tc.topicType)
		synctest.Test(t, func(t *testing.T) {
			w.watch.scheduler.Start(t.Context())
			w.watch.FollowPending([]txn.Group{{Broker: tc.broker, Topic: "t"}})
			synctest.Wait()

			if got := w.watch.holds.HoldsBroker(tc.broker); got != tc.wantHeld {
				t.Errorf("%s: got held: %t, want %t", name, got, tc.wantHeld)
			}
		})
	}
}

// TestStretch: each row that may be lost is visited once, oldest first. The world has
// a row for each second.
func TestStretch(t *testing.T) {
	for name, tc := range map[string]struct {
		topicType   txn.TopicType
		isSetback   bool
		since, seen int // rows
		want        int
	}{
		"a loss long before its receipts": {txn.TopicNormal, true, 100, 3599, 600 + 601},
		"the spans touch":                 {txn.TopicNormal, true, 2700, 3599, 900},
		"a short loss":                    {txn.TopicFIFO, true, 100, 130, 630},
		"an absence":                      {txn.TopicTransaction, false, 100, 220, 720},
		"an absence, and an unknown type": {"", false, 100, 220, 720},
		"an absence without check-backs":  {txn.TopicFIFO, false, 100, 220, 0},
	} {
		w := newProxiedWorld(tc.topicType)
		known := txn.KnownBroker{
			Name: "a", IncarnationChanged: tc.isSetback, NoticedAt: time.Now(),
			KnownSince: w.rows[tc.since].At, SeenAt: w.rows[tc.seen].At,
		}

		var got []txn.Sent
		err := w.watch.walkStretch(t.Context(), known, func(rows []txn.Sent) error {
			got = append(got, rows...)
			return nil
		})

		inOrder := slices.IsSortedFunc(got, func(a, b txn.Sent) int { return a.At.Compare(b.At) })
		if err != nil || len(got) != tc.want || !inOrder {
			t.Errorf("%s: got %d rows (in order: %t, %v), want %d", name, len(got), inOrder, err, tc.want)
		}
	}
}
