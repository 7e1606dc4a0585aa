package publishing

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

var errAway = errors.New("the database is away")

// failing is a broker and a slow database with a backlog. A test can make each of them fail at one message.
type failing struct {
	Store
	recovering
	unanswered, unarchived string
	noMore                 error

	mu                       sync.Mutex
	left                     [3 * takeAlone]bool // by place: the message has left the table
	offered, archived, moved int
}

func (f *failing) Send(ctx context.Context, claims []txn.Claim) map[string]bool {
	synctest.Wait() // the parts reach the database in their order
	f.offered += len(claims)
	visible := f.recovering.Send(ctx, claims)
	delete(visible, f.unanswered)
	return visible
}

func (f *failing) TakePublished(_ context.Context, _ string, limit int, _ func([]txn.Publication)) ([]txn.Publication, time.Time, error) {
	return f.first(limit, nil), time.Time{}, nil
}

func (f *failing) TakeMorePublished(_ context.Context, _ string, limit int, unarchived []txn.Publication, _ func([]txn.Publication)) ([]txn.Publication, time.Time, error) {
	if f.noMore != nil {
		return nil, time.Time{}, f.noMore
	}
	return f.first(limit, unarchived), time.Time{}, nil
}

func (f *failing) first(limit int, except []txn.Publication) (taken []txn.Publication) {
	f.mu.Lock()
	defer f.mu.Unlock()
	passed := f.left
	for i := range except {
		passed[except[i].Place] = true
	}
	for i := 0; i < len(passed) && len(taken) < limit; i++ {
		if !passed[i] {
			taken = append(taken, txn.Publication{
				Place: int64(i), Ordered: true, Route: txn.Route{Queue: txn.Queue{Broker: "b"}},
				Message: txn.Message{TxID: strconv.Itoa(i), ShardKey: strconv.Itoa(i % 100)},
			})
		}
	}
	return taken
}

func (f *failing) ArchivePublished(ctx context.Context, topic string, sent []txn.Publication, at time.Time) error {
	if sent[0].Message.TxID == f.unarchived {
		return errAway
	}
	time.Sleep(time.Millisecond)
	return f.FinishPublished(ctx, topic, sent, at, nil)
}

func (f *failing) FinishPublished(_ context.Context, _ string, sent []txn.Publication, _ time.Time, moved []txn.Moved) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range sent {
		f.left[sent[i].Place] = true
	}
	f.archived, f.moved = f.archived+len(sent), f.moved+len(moved)
	return nil
}

// TestDrain: one step sends each message of a backlog once, and archives each visible one. It sends no part after one that has failed,
// and takes no further batch after any failure, a request or a shutdown.
func TestDrain(t *testing.T) {
	type counts struct{ offered, archived, moved int }
	const line = takeAlone / 100 // messages of one key in a batch
	for name, tc := range map[string]struct {
		failing        *failing
		request, stops bool // during the first batch
		want           counts
	}{
		"nothing fails":         {failing: &failing{}, want: counts{3 * takeAlone, 3 * takeAlone, 0}},
		"the broker fails":      {failing: &failing{unanswered: strconv.Itoa(takeAlone + 1)}, want: counts{takeAlone + partSize, takeAlone + partSize - 1, 1}},
		"archiving fails":       {failing: &failing{unarchived: "0"}, want: counts{takeAlone, takeAlone, 0}},
		"taking more fails":     {failing: &failing{noMore: errAway}, want: counts{takeAlone, takeAlone, 0}},
		"a key has to wait":     {failing: &failing{recovering: recovering{closedFor: 1}}, want: counts{takeAlone - line, takeAlone - line, line}},
		"a request comes":       {failing: &failing{}, request: true, want: counts{takeAlone, takeAlone, 0}},
		"the service is ending": {failing: &failing{}, stops: true, want: counts{takeAlone, takeAlone, 0}},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := tc.failing
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			if tc.stops {
				stop()
			}
			ports := Ports{Store: f, Availability: f, Outbox: f, Ends: new(Ends), Wake: func(txn.Waiting) {}, LastRequest: func() (at time.Time) {
				if tc.request && f.offered > 0 {
					at = time.Now()
				}
				return at
			}}
			New(ports, nil, txn.DefaultTiming(), slog.New(slog.DiscardHandler)).step(ctx, "t")
			if got := (counts{f.offered, f.archived, f.moved}); got != tc.want {
				t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
			}
		})
	}
}
