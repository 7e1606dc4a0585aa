package publishing

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// backlog is a Store in which each batch takes the same time.
type backlog struct {
	Store
	waiting, taken int
	takes          time.Duration
}

func (b *backlog) TakePublished(_ context.Context, _ string, limit int, _ func([]txn.Publication)) ([]txn.Publication, time.Time, error) {
	time.Sleep(b.takes)
	b.taken = min(limit, b.waiting)
	return make([]txn.Publication, b.taken), time.Time{}, nil
}

func (*backlog) TakeMorePublished(context.Context, string, int, []txn.Publication, func([]txn.Publication)) ([]txn.Publication, time.Time, error) {
	return nil, time.Time{}, nil
}

func (*backlog) ArchivePublished(context.Context, string, []txn.Publication, time.Time) error {
	return nil
}

func (*backlog) FinishPublished(context.Context, string, []txn.Publication, time.Time, []txn.Moved) error {
	return nil
}

// TestBudget: only a backlog beside requests is sent in small batches, with a rest after each. Without a backlog, messages gather.
func TestBudget(t *testing.T) {
	const short = 10 * time.Millisecond
	for name, tc := range map[string]struct {
		waiting      int
		quiet, takes time.Duration
		taken        int
		rest         time.Duration
	}{
		"no requests":     {waiting: 9000, quiet: time.Minute, takes: short, taken: takeAlone},
		"beside requests": {waiting: 9000, takes: short, taken: 128, rest: 2 * short},
		"no backlog":      {waiting: 5, takes: short, taken: 5, rest: 5 * time.Millisecond},
		"a steady stream": {waiting: 100, takes: short, taken: 100, rest: 20 * time.Millisecond},
		"a slow database": {waiting: 9000, takes: time.Second, taken: 128, rest: 50 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			store, brokers, began := &backlog{waiting: tc.waiting, takes: tc.takes}, new(recovering), time.Now()
			ports := Ports{Store: store, Availability: brokers, Outbox: brokers, Ends: new(Ends), LastRequest: func() time.Time { return began.Add(-tc.quiet) }}
			New(ports, nil, txn.DefaultTiming(), slog.New(slog.DiscardHandler)).step(t.Context(), "t")
			if rest := time.Since(began) - tc.takes; store.taken != tc.taken || rest != tc.rest {
				t.Errorf("%s: got %d messages and a rest of %s, want %d and %s", name, store.taken, rest, tc.taken, tc.rest)
			}
		})
	}
}

// TestVacuumAfterBacklog: the relay asks for a vacuum when it has caught up, and not before.
func TestVacuumAfterBacklog(t *testing.T) {
	store, brokers := &backlog{waiting: partSize}, new(recovering)
	ports := Ports{Store: store, Availability: brokers, Outbox: brokers, Ends: new(Ends), LastRequest: time.Now}
	s := New(ports, nil, txn.DefaultTiming(), slog.New(slog.DiscardHandler))
	s.removed.Store(vacuumAfter - 1)
	s.step(t.Context(), "t")
	during := len(s.littered)
	store.waiting = 0
	s.step(t.Context(), "t")
	if after := len(s.littered); during != 0 || after != 1 {
		t.Errorf("got %d requests during the backlog and %d after it, want 0 and 1", during, after)
	}
}
