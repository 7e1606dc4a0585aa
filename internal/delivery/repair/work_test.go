package repair

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// These tests count the work that is done while messages are held.

// busyWorld is a world with a watch, and with traffic that the test chooses.
type busyWorld struct {
	*world
	watch *Watch

	checkpointAt int // the length of the queue at the last checkpoint; -1: there is none
	onCheckpoint func() error
	indexedFrom  int       // the index lacks earlier offsets
	listedAt     time.Time // from when on the name servers list the broker
	offsets      func() map[string]int

	rowsRead     int
	backlogScans int
	lookups      atomic.Int64
	batches      int
}

// sender counts the requests of the courier.
type sender struct {
	*deliverytest.World
	batches *int
}

func (s sender) SendBatch(context.Context, []*txn.Message, time.Time) error {
	*s.batches++
	return nil
}

func newBusyWorld() *busyWorld {
	w := &busyWorld{world: &world{}, checkpointAt: -1, onCheckpoint: func() error { return nil }}
	w.connection.Store(1)
	w.incarnation.Oldest = time.Now().Add(-time.Hour)
	w.offsets = sync.OnceValue(func() map[string]int {
		offsets := make(map[string]int)
		for i, m := range w.queue {
			offsets[m.UniqKey] = i
		}
		return offsets
	})

	fake := &deliverytest.World{}
	timing := txn.DefaultTiming()
	log := slog.New(slog.DiscardHandler)
	sending := courier.New(courier.Ports{
		Store: fake, Broker: sender{fake, &w.batches}, Index: fake, Router: fake, Evidence: fake,
		Health: fake.Health(), Connection: w.Connection,
	}, timing, deliverytest.NewMetrics(), log)
	sending.Holds().Release("a", 1)

	ports := WatchPorts{Store: w, Logs: w, Consumers: w, Evidence: w, Courier: sending, WakeAll: func() {}}
	w.watch = NewWatch(ports, Config{Topics: []string{"t"}}, timing, prometheus.NewRegistry(), log)

	return w
}

// deliver spreads n messages over a time, during which the watch stores its
// checkpoints.
func (w *busyWorld) deliver(ctx context.Context, n int, during time.Duration) {
	beats := int(during / heartbeatInterval)
	for range beats {
		for i := range n / beats {
			id := fmt.Sprint(len(w.rows))
			at := time.Now().Add(during * time.Duration(i) / time.Duration(n))
			w.queue = append(w.queue, txn.Queued{UniqKey: id, TxID: id, At: at})
			w.rows = append(w.rows, txn.Sent{
				ID: id, UniqKey: id, Topic: "t", Queue: txn.Queue{Broker: "a"},
				At: at, Earliest: at, Confirmed: true, HasBody: true,
			})
		}

		time.Sleep(heartbeatInterval)
		w.watch.storeCheckpoints(ctx)
	}
}

const restartTime = 20 * time.Second

// restart makes the broker lose its last messages, and checks that the repair
// finds exactly those. It returns how long the repair has waited.
func (w *busyWorld) restart(t *testing.T, lost int) time.Duration {
	t.Helper()

	var want []string
	for _, m := range w.queue[len(w.queue)-lost:] {
		want = append(want, m.TxID)
	}
	w.truncate(lost)
	slices.SortStableFunc(w.rows, func(a, b txn.Sent) int { return a.At.Compare(b.At) })

	known := txn.KnownBroker{Name: "a", IncarnationChanged: true, SeenAt: time.Now()}
	time.Sleep(restartTime)
	w.incarnation.Started = time.Now()
	known.NoticedAt = time.Now()

	_, err := w.watch.reconciler.Repair(t.Context(), known)
	if err != nil || !slices.Equal(w.resent, want) {
		t.Errorf("got %d rows pending (%v), want the %d lost ones", len(w.resent), err, lost)
	}

	return time.Since(known.NoticedAt)
}

func (w *busyWorld) SentPage(ctx context.Context, q txn.SentQuery) ([]txn.Sent, time.Time, error) {
	rows, next, err := w.world.SentPage(ctx, q)
	w.rowsRead += len(rows)
	return rows, next, err
}

func (w *busyWorld) BusyTopics(
	_ context.Context, brokers []string, since, until time.Time, rows int,
) (map[string]string, error) {
	topics := make(map[string]string)
	if len(w.between(since, until)) >= rows {
		topics[brokers[0]] = "t"
	}
	return topics, nil
}

func (w *busyWorld) PendingQueues(context.Context, string, time.Time) ([]txn.PendingQueue, error) {
	w.backlogScans++
	return nil, nil
}

func (w *busyWorld) ResentIDs(context.Context, string, time.Time) ([]string, error) {
	w.backlogScans++
	return slices.Clone(w.resent), nil
}

// ClaimResent returns at most 100 rows, as the database does with large bodies.
func (w *busyWorld) ClaimResent(_ context.Context, _ string, ids []string) (claims []txn.Claim, _ error) {
	for _, id := range ids[:min(len(ids), 100)] {
		if id != w.resent[0] {
			return nil, fmt.Errorf("row %s overtakes row %s", id, w.resent[0])
		}

		w.resent = w.resent[1:]
		claims = append(claims, txn.Claim{
			Message: txn.Message{TxID: id, Topic: "t", Queue: txn.Queue{Broker: "a"}},
			Lease:   txn.Lease{ID: id, WriteBefore: time.Now().Add(time.Second)},
			Outbox:  true,
		})
	}

	return claims, nil
}

func (w *busyWorld) AllQueues(context.Context, string) ([]txn.Queue, error) {
	if time.Now().Before(w.listedAt) {
		return nil, nil
	}
	return []txn.Queue{{Broker: "a"}}, nil
}

func (*busyWorld) FlushMarks(context.Context) error { return nil }
func (*busyWorld) NewUniqKey() string               { return "checkpoint" }

func (w *busyWorld) SendHalf(context.Context, txn.Message) (txn.Half, error) {
	w.checkpointAt = len(w.queue)
	return txn.Half{QueueOffset: int64(w.checkpointAt)}, w.onCheckpoint()
}

func (w *busyWorld) Reach(_ context.Context, h txn.Half) (txn.Reach, error) {
	w.lookups.Add(1)
	if int(h.QueueOffset) > len(w.queue) {
		return txn.ReachQueue, nil // another half message has taken its offset
	}
	return txn.ReachIndex, nil
}

func (w *busyWorld) Locate(_ context.Context, _ string, _ txn.Queue, uniqKey string) (txn.Located, error) {
	w.lookups.Add(1)
	offset, ok := w.offsets()[uniqKey]
	return txn.Located{InQueue: ok && offset >= w.indexedFrom}, nil
}

// withSizes runs a test with n and with ten times n earlier messages.
func withSizes(t *testing.T, test func(t *testing.T, w *busyWorld, n int)) {
	for _, n := range []int{6000, 60_000} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newBusyWorld()
				test(t, w, n)
				t.Logf("%d rows, %d messages, %d lookups, %d scans of the backlog",
					w.rowsRead, w.read, w.lookups.Load(), w.backlogScans)
			})
		})
	}
}

func TestRestartAfterBurst(t *testing.T) {
	withSizes(t, func(t *testing.T, w *busyWorld, n int) {
		w.deliver(t.Context(), n, 10*time.Second)
		w.deliver(t.Context(), 0, 20*time.Second)

		waited := w.restart(t, 0)
		if w.rowsRead+w.read+w.backlogScans > 0 || w.lookups.Load() != 1 || waited > 0 {
			t.Errorf("got the work below and a wait of %s, want only the lookup of the checkpoint", waited)
		}
	})
}

func TestRestartBeforeBrokerIsListed(t *testing.T) {
	for name, c := range map[string]struct {
		burst       int
		unlistedFor time.Duration
		wantWait    time.Duration
		wantRows    int
	}{
		"listed soon":   {6000, time.Second, time.Second, 0},
		"never listed":  {6000, time.Hour, 5 * time.Second, 6000},
		"no checkpoint": {600, time.Hour, 0, 600},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newBusyWorld()
			w.deliver(t.Context(), c.burst, 10*time.Second)
			w.deliver(t.Context(), 0, 20*time.Second)
			w.listedAt = time.Now().Add(restartTime + c.unlistedFor)

			if waited := w.restart(t, 0); waited != c.wantWait || w.rowsRead != c.wantRows {
				t.Errorf("%s: got a wait of %s and %d rows, want %s and %d", name, waited, w.rowsRead, c.wantWait, c.wantRows)
			}
		})
	}
}

// A clock that was set may hide a message, so a loss is confirmed by reading a
// bounded number of earlier messages.
func TestPowerCutAfterBurst(t *testing.T) {
	withSizes(t, func(t *testing.T, w *busyWorld, n int) {
		w.deliver(t.Context(), n, 10*time.Second)
		w.deliver(t.Context(), 300, 30*time.Second)

		w.restart(t, 50)
		if w.rowsRead > 250 || w.read > 20_250 || w.lookups.Load() > 120 {
			t.Error("got the work below, want at most 250 rows, 20,250 messages and 120 lookups")
		}
	})
}

// Under steady traffic, no surviving message vouches for the last 16 s. The comparison
// goes no further back, even if the messages had waited for long.
func TestRestartUnderTraffic(t *testing.T) {
	for name, waited := range map[string]time.Duration{"prompt": 0, "late": time.Minute} {
		t.Run(name, func(t *testing.T) {
			withSizes(t, func(t *testing.T, w *busyWorld, n int) {
				w.deliver(t.Context(), n, time.Minute)
				for i := range w.rows {
					w.rows[i].Earliest = w.rows[i].At.Add(-waited)
				}

				w.restart(t, 0)
				if perSecond := n / 60; w.rowsRead > 16*perSecond || w.read > 18*perSecond {
					t.Error("got the work below, want at most the rows of 16 s and the messages of 18 s")
				}
			})
		})
	}
}

// A slow request can be the last one in the log, and the only one that is lost.
// So it proves nothing that the messages of the newest rows have survived.
func TestOvertakenMessageIsLost(t *testing.T) {
	for _, quiet := range []time.Duration{0, time.Minute} {
		withSizes(t, func(t *testing.T, w *busyWorld, n int) {
			w.deliver(t.Context(), n, 10*time.Second)
			last := &w.rows[n-1]
			last.At = last.At.Add(-7 * time.Second)
			last.Earliest = last.At
			w.deliver(t.Context(), 0, quiet)

			w.restart(t, 1)
		})
	}
}

// A row from a clock that was ahead is not resent, whether or not the index has
// its message.
func TestMisdatedRowInBusyQueue(t *testing.T) {
	for _, indexedFrom := range []int{0, 11, 6000} {
		synctest.Test(t, func(t *testing.T) {
			w := newBusyWorld()
			w.indexedFrom = indexedFrom
			w.deliver(t.Context(), 6000, time.Minute)
			w.rows[10].At = time.Now()
			w.rows[10].Earliest = time.Now()

			w.restart(t, 5)
		})
	}
}

func TestCheckpointOfNewRunIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newBusyWorld()
		w.onCheckpoint = func() error {
			w.connection.Store(2)
			return nil
		}
		w.deliver(t.Context(), 6000, time.Minute)

		if _, kept := w.watch.reconciler.checkpoints.get("a"); kept || w.checkpointAt < 0 {
			t.Errorf("got a checkpoint at %d, kept: %t; want one that is not kept", w.checkpointAt, kept)
		}
	})
}

func TestRefusedCheckpointIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newBusyWorld()
		tries := 0
		w.onCheckpoint = func() error {
			tries++
			return &txn.SendError{Outcome: txn.Unsent, Answer: "sending transaction message is forbidden"}
		}
		w.deliver(t.Context(), 6000, time.Minute)

		if tries != 1 {
			t.Errorf("got %d tries, want 1", tries)
		}
	})
}

func TestQuietBrokerGetsNoCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newBusyWorld()
		w.deliver(t.Context(), 600, time.Minute)

		if w.checkpointAt >= 0 {
			t.Errorf("got a checkpoint at %d, want none", w.checkpointAt)
		}
	})
}

func TestResendInBatches(t *testing.T) {
	withSizes(t, func(t *testing.T, w *busyWorld, n int) {
		w.recorded = txn.Loss{Broker: "a", State: txn.LossRepairing}
		for i := range n / 10 {
			w.resent = append(w.resent, fmt.Sprint(i))
		}

		err := w.watch.resendFirst(t.Context(), txn.KnownBroker{Name: "a"})
		if err != nil || len(w.resent) > 0 || w.batches != n/1000 || w.backlogScans != 2 {
			t.Errorf("got %d rows left (%v) after %d batches and %d scans, want none after %d and 2",
				len(w.resent), err, w.batches, w.backlogScans, n/1000)
		}
	})
}
