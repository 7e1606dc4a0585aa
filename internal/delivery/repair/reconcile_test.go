package repair

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// world is a table, and a broker with one queue. test/e2e has the same cases on
// real ones, as far as it can make them.
type world struct {
	Store
	Logs
	Consumers
	rows        []txn.Sent
	queue       []txn.Queued
	incarnation txn.Incarnation
	skew        time.Duration // of the broker's clock
	index       bool          // the index works
	hidden      int           // the last messages are not in the queue before an index probe
	denied      bool
	gone        bool
	holdEnded   bool // another replica has given up

	connection atomic.Uint64
	onRead     func()
	readMu     sync.Mutex // queues are read in parallel
	read       int
	resent     []string
	doubted    []string
	recorded   txn.Loss
}

// newWorld returns a world that has delivered one message each second for an
// hour, until a minute ago.
func newWorld() *world {
	w := &world{}
	end := time.Now().Add(-time.Minute)
	w.connection.Store(1)

	for i := range 3600 {
		id := fmt.Sprint(i)
		at := end.Add(time.Duration(i-3600) * time.Second)
		w.rows = append(w.rows, txn.Sent{
			ID:        id,
			UniqKey:   id,
			Topic:     "t",
			Queue:     txn.Queue{Broker: "a"},
			At:        at,
			Earliest:  at,
			Confirmed: true,
			HasBody:   true,
		})
		w.queue = append(w.queue, txn.Queued{UniqKey: id, TxID: id, At: at})
	}

	w.incarnation = txn.Incarnation{Started: time.Now().Add(-5 * time.Second), Oldest: w.queue[0].At}
	return w
}

func (w *world) truncate(n int) { w.queue = w.queue[:len(w.queue)-n] }

func (w *world) reconciler() *Reconciler {
	return NewReconciler(Ports{
		Store:     w,
		Logs:      w,
		Consumers: w,
		Evidence:  w,
		IsGone:    func(string) bool { return w.gone },
		Wake:      func() {},
	}, Config{}, txn.DefaultTiming())
}

func (w *world) repair(ctx context.Context) (txn.Loss, error) {
	return w.reconciler().Repair(ctx, txn.KnownBroker{
		Name:               "a",
		IncarnationChanged: true,
		NoticedAt:          time.Now(),
		SeenAt:             time.Now().Add(-time.Minute),
	})
}

func (*world) Now(context.Context) (time.Time, error)       { return time.Now(), nil }
func (*world) Pending(context.Context) (txn.Pending, error) { return txn.Pending{}, nil }

func (w *world) between(since, until time.Time) []txn.Sent {
	return slices.DeleteFunc(slices.Clone(w.rows), func(r txn.Sent) bool {
		return r.At.Before(since) || !r.At.Before(until)
	})
}

func (w *world) SentPage(_ context.Context, q txn.SentQuery) ([]txn.Sent, time.Time, error) {
	next := earlier(q.Until, q.Since.Add(100*time.Second))
	return w.between(q.Since, next), next, nil
}

func (w *world) LastSent(_ context.Context, _ string, since, until time.Time) ([]txn.Sent, error) {
	rows := w.between(since, until)
	return rows[max(0, len(rows)-1):], nil
}

func (w *world) Resend(_ context.Context, rows []txn.Sent, _, _ string) (n int64, err error) {
	for _, row := range rows {
		if row.HasBody {
			w.resent = append(w.resent, row.ID)
			n++
		}
	}

	return n, nil
}

func (w *world) MarkInDoubt(_ context.Context, ids []string) error {
	w.doubted = append(w.doubted, ids...)
	return nil
}

func (*world) Brokers() []string { return []string{"a"} }

func (w *world) Connection(string) uint64 { return w.connection.Load() }

func (w *world) Incarnation(context.Context, string) (txn.Incarnation, error) {
	return w.incarnation, nil
}

func (w *world) shown() []txn.Queued { return w.queue[:len(w.queue)-w.hidden] }

func (w *world) Offset(_ context.Context, _ string, _ txn.Queue, at time.Time) (int64, error) {
	if w.denied {
		return 0, &txn.SendError{Reason: txn.ReasonWithheld, Detail: "no permission"}
	}

	return int64(sort.Search(len(w.shown()), func(i int) bool {
		return !at.IsZero() && !w.queue[i].At.Add(w.skew).Before(at)
	})), nil
}

func (w *world) Read(_ context.Context, _ string, _ txn.Queue, from, to int64, visit func(txn.Queued)) error {
	for ; from < to; from++ {
		m := w.queue[from]
		m.At = m.At.Add(w.skew)
		visit(m)

		w.readMu.Lock()
		w.read++
		w.readMu.Unlock()
	}

	if w.onRead != nil {
		w.onRead()
	}
	return nil
}

func (w *world) Locate(_ context.Context, _ string, _ txn.Queue, uniqKey string) (txn.Located, error) {
	return txn.Located{
		InQueue: w.index && slices.ContainsFunc(w.shown(), func(m txn.Queued) bool { return m.UniqKey == uniqKey }),
	}, nil
}

func (*world) GroupOffsets(context.Context, string, txn.Queue) ([]txn.GroupOffset, error) {
	return nil, nil
}

func (*world) TopicGroups(context.Context, string, string) (txn.TopicGroups, error) {
	return txn.TopicGroups{}, nil
}

func (*world) AllQueues(context.Context, string) ([]txn.Queue, error) { return nil, nil }

func (*world) AllTopics(context.Context) (all, noRewind []string, err error) { return nil, nil, nil }

func (*world) PendingQueues(context.Context, string, time.Time) ([]txn.PendingQueue, error) {
	return nil, nil
}

func (w *world) Losses(context.Context) ([]txn.Loss, error) { return []txn.Loss{w.recorded}, nil }

func (w *world) OpenLosses(ctx context.Context) ([]txn.Loss, error) { return w.Losses(ctx) }

func (w *world) LossesOf(context.Context, string, time.Time) ([]txn.Loss, error) {
	return []txn.Loss{w.recorded}, nil
}

func (w *world) TouchIncarnation(context.Context, string, string, time.Time) (txn.KnownBroker, error) {
	return txn.KnownBroker{Comparing: !w.holdEnded}, nil
}

func (w *world) RecordLoss(_ context.Context, l *txn.Loss) error {
	w.recorded = *l
	return nil
}

func (w *world) ClaimLoss(context.Context, string, time.Time, time.Duration) (*txn.Loss, error) {
	return &w.recorded, nil
}

func (*world) ReleaseLoss(context.Context, *txn.Loss, time.Duration) error { return nil }

func (w *world) Queued(string, string, time.Time) bool {
	w.hidden = 0
	return true
}

func TestRepair(t *testing.T) {
	for name, tc := range map[string]struct {
		change     func(w *world)
		state      txn.LossState
		resent     int // the last rows
		maxRead    int
		doubted    []string
		unreadable int
	}{
		"an orderly restart":              {change: func(*world) {}, maxRead: 50},
		"back after it was declared gone": {change: func(w *world) { w.gone = true }, maxRead: 50},
		"a power cut": {
			change:  func(w *world) { w.truncate(5) },
			state:   txn.LossRepairing,
			resent:  5,
			maxRead: 650,
		},
		"a slave far behind": {
			change:  func(w *world) { w.truncate(590) },
			state:   txn.LossRepairing,
			resent:  590,
			maxRead: 650,
		},
		"too long": {
			change:  func(w *world) { w.truncate(620) },
			state:   txn.LossWaiting,
			maxRead: 50,
		},
		"too long, then quiet": {
			change: func(w *world) {
				w.rows = w.rows[:2000]
				w.truncate(1605)
			},
			state:   txn.LossWaiting,
			maxRead: 50,
		},
		"quiet for long": {
			change: func(w *world) {
				w.rows = w.rows[:2000]
				w.truncate(1600)
			},
			maxRead: 50,
		},
		"an empty store": {change: func(w *world) {
			w.rows = w.rows[3590:]
			w.queue = nil
			w.incarnation.Oldest = time.Time{}
		}, state: txn.LossWaiting},
		"deleted for their age": {change: func(w *world) {
			w.queue = w.queue[3595:]
			w.incarnation.Oldest = w.queue[0].At
			w.incarnation.Trimmed = true
		}, maxRead: 50},
		"the queue lags": {change: func(w *world) { w.hidden = 5 }, maxRead: 50},
		"a clock that is ahead": {change: func(w *world) {
			w.truncate(5)
			w.skew = 9 * time.Minute
			w.incarnation = txn.Incarnation{
				Started:    w.incarnation.Started.Add(w.skew),
				Oldest:     w.incarnation.Oldest.Add(w.skew),
				ClockAhead: w.skew,
			}
		}, state: txn.LossRepairing, resent: 5, maxRead: 650},
		"a clock that was set forward at the start": {
			change: func(w *world) {
				w.truncate(5)
				w.index = true
				w.incarnation.ClockAhead = 5 * time.Minute
			}, state: txn.LossRepairing, resent: 5, maxRead: 650,
		},
		"rows from a clock that was ahead, and a lost index": {change: func(w *world) {
			for i := 3395; i < 3400; i++ {
				w.rows[i].At = w.rows[i+200].At
				w.rows[i].Earliest = w.rows[i+200].At
			}
		}, maxRead: 650},
		"a broker's clock that was set back, and a lost index": {
			change:  func(w *world) { w.incarnation.ClockAhead = -5 * time.Minute },
			maxRead: 1250,
		},
		"a power cut in a busy queue": {change: func(w *world) {
			w.truncate(5)
			w.queue = slices.Insert(w.queue, 3300,
				slices.Repeat([]txn.Queued{{At: w.queue[3300].At}}, 5*maxExtraReads)...)
		}, state: txn.LossRepairing, resent: 5, maxRead: 50 + maxExtraReads},
		"a confirmation in memory": {
			change: func(w *world) {
				w.truncate(1)
				w.rows[3599].Confirmed = false
			},
			doubted: []string{"3599"},
			maxRead: 50,
		},
		"no right to read": {
			change: func(w *world) {
				w.truncate(5)
				w.denied = true
			},
			state:      txn.LossRepairing,
			unreadable: 1,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld()
			tc.change(w)

			loss, err := w.repair(t.Context())
			unreadable := loss.Unreadable

			var want []string
			for _, row := range w.rows[len(w.rows)-tc.resent:] {
				want = append(want, row.ID)
			}
			wrongCount := tc.state != txn.LossWaiting && loss.Missing != int64(tc.resent)
			wrongLoss := loss.State != tc.state || wrongCount
			if err != nil || wrongLoss || !slices.Equal(w.resent, want) {
				t.Errorf("%s: got %+v (%v) and %d rows pending, want %q and the last %d in their order",
					name, loss, err, len(w.resent), tc.state, tc.resent)
			}
			if w.read > tc.maxRead+sampleSize || !slices.Equal(w.doubted, tc.doubted) ||
				len(unreadable) != tc.unreadable {
				t.Errorf("%s: got %d messages read, the doubts %q and the unreadable queues %q, want %+v",
					name, w.read, w.doubted, unreadable, tc)
			}
		})
	}
}

// TestRestartDuringRepair: what was read from one incarnation says nothing about
// the next.
func TestRestartDuringRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.truncate(5)
		w.onRead = func() { w.connection.Store(2) }

		if _, err := w.repair(t.Context()); err == nil || len(w.resent) > 0 {
			t.Errorf("got %v and the pending rows %q, want an error and none", err, w.resent)
		}
	})
}

// TestReconcile: it finds holes anywhere and copies at any distance, reads each
// message once, and changes nothing.
func TestReconcile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.rows[20].HasBody = false
		w.queue[10] = txn.Queued{UniqKey: "11", TxID: "11", At: w.queue[10].At}
		w.queue[20] = txn.Queued{UniqKey: "foreign", At: w.queue[20].At}
		w.queue = append(w.queue, txn.Queued{UniqKey: "30", TxID: "30", At: time.Now()})

		var found []string
		got, err := w.reconciler().Reconcile(t.Context(), txn.Reconciliation{Since: time.Now().Add(-2 * time.Hour)},
			func(f txn.Finding) { found = append(found, f.ID+" "+string(f.Verdict)) }, func(txn.Reconciled) {})

		want := []string{"10 missing", "11 doubled", "20 without_body", "30 doubled"}
		if err != nil || !slices.Equal(found, want) {
			t.Errorf("got %q (%v), want %q", found, err, want)
		}

		wrongCounts := got.Compared != 3600 || got.Missing != 2 || got.Doubled != 2
		wrongWork := len(w.resent) > 0 || w.read != len(w.queue)
		if wrongCounts || got.IsWhole() || wrongWork {
			t.Errorf("got %+v, %d rows pending and %d messages read", got, len(w.resent), w.read)
		}
	})
}

// late is a world whose only row is written at a time.
type late struct {
	*world
	written       time.Time
	before, after []txn.Sent
}

func (l late) SentRow(context.Context, string) ([]txn.Sent, error) {
	if time.Now().Before(l.written) {
		return l.before, nil
	}
	return l.after, nil
}

// TestRestoreBeforeTheMark: a replica calls a message delivered some
// milliseconds before its row says so.
func TestRestoreBeforeTheMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for after, want := range map[time.Duration]txn.Verdict{
			10 * time.Millisecond: txn.VerdictThere,
			time.Hour:             txn.VerdictResent,
		} {
			w := newWorld()
			r := w.reconciler()
			r.ports.Store = late{w, time.Now().Add(after), nil, w.rows[:1]}

			if got, err := r.Restore(t.Context(), "0", ""); got != want || err != nil {
				t.Errorf("a row that is pending for %s: got %s (%v), want %s", after, got, err, want)
			}
		}
	})
}

// TestRestoreBeforeTheWatermark: a replica also calls a message delivered
// before its watermark says so.
func TestRestoreBeforeTheWatermark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for after, want := range map[time.Duration]txn.Verdict{
			time.Second: txn.VerdictResent,
			time.Hour:   txn.VerdictUnchecked,
		} {
			w := newWorld()
			r := w.reconciler()
			row := func(confirmed bool) []txn.Sent {
				lost := w.rows[0]
				lost.UniqKey = "not-in-the-queue"
				lost.Confirmed = confirmed
				return []txn.Sent{lost}
			}
			r.ports.Store = late{w, time.Now().Add(after), row(false), row(true)}

			if got, err := r.Restore(t.Context(), "0", ""); got != want || err != nil {
				t.Errorf("a row that is not confirmed for %s: got %s (%v), want %s", after, got, err, want)
			}
		}
	})
}
