package publishing

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// failing is a broker that leaves one message unanswered, and a database that cannot archive the part which begins with another.
type failing struct {
	Store
	recovering
	unanswered, unarchived string
	offered                int
}

func (f *failing) Send(ctx context.Context, claims []txn.Claim) map[string]bool {
	f.offered += len(claims)
	visible := f.recovering.Send(ctx, claims)
	delete(visible, f.unanswered)
	return visible
}

func (f *failing) ArchivePublished(_ context.Context, _ string, sent []txn.Publication, _ time.Time) error {
	if sent[0].Message.TxID == f.unarchived {
		return errors.New("the database is away")
	}
	return nil
}

// TestParts: each visible message is archived or left to finish, and no part is sent after one that has failed.
func TestParts(t *testing.T) {
	type counts struct{ offered, archived, sent, moved int }
	for name, tc := range map[string]struct {
		failing failing
		want    counts
	}{
		"nothing fails":      {failing{}, counts{offered: 2500, archived: 2500}},
		"the broker fails":   {failing{unanswered: "1500"}, counts{offered: 2000, archived: 1999, moved: 1}},
		"the database fails": {failing{unarchived: "1000"}, counts{offered: 2500, archived: 1500, sent: 1000}},
		"a key has to wait":  {failing{recovering: recovering{closedFor: 1}}, counts{offered: 2475, archived: 2475, moved: 25}},
		"both fail":          {failing{unanswered: "2400", unarchived: "0"}, counts{offered: 2500, archived: 1499, sent: 1000, moved: 1}},
	} {
		f := &tc.failing
		s := New(Ports{Store: f, Availability: f, Outbox: f, Ends: new(Ends)}, nil, txn.DefaultTiming(), slog.New(slog.DiscardHandler))
		taken := make([]txn.Publication, 2500)
		for i := range taken {
			taken[i] = txn.Publication{
				Place: int64(i), Ordered: true, Route: txn.Route{Queue: txn.Queue{Broker: "b"}},
				Message: txn.Message{TxID: strconv.Itoa(i), ShardKey: strconv.Itoa(i % 100)},
			}
		}
		r := s.sendInParts(t.Context(), "t", taken, time.Time{})
		if got := (counts{f.offered, r.archived, len(r.sent), len(r.moved)}); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
		if !slices.IsSortedFunc(r.sent, func(a, b txn.Publication) int { return int(a.Place - b.Place) }) {
			t.Errorf("%s: the sent messages are out of order", name)
		}
	}
}
