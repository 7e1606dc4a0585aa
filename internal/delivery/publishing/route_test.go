package publishing

import (
	"context"
	"log/slog"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// lanes is a Router that has no queue for the key "lost", and that follows some arguments.
type lanes struct{}

func (lanes) Route(_ context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error) {
	if string(in.Arg) == "no topic" {
		return txn.Route{}, txn.BrokerUnavailable(nil, "the topic does not exist")
	}
	if w, ok := d.Selector.(*watched); ok {
		w.asked = true
	}
	switch arg := string(in.Arg); {
	case in.ShardKey == "lost", arg == "lost":
		return txn.Route{}, txn.BrokerUnavailable(nil, "the lane has no queue")
	case arg == "wrong":
		return txn.Route{}, &txn.Error{Code: txn.CodeInvalidRequest}
	case arg == "elsewhere":
		return txn.Route{Queue: txn.Queue{Broker: "b", ID: 2}}, nil
	}
	return txn.Route{Queue: txn.Queue{Broker: "b", ID: 1}}, nil
}

func (l lanes) RouteKnown(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error) {
	return l.Route(ctx, d, in)
}

func (lanes) Unread(string, txn.Queue) bool { return false }

func (lanes) Removed(context.Context, string, txn.Queue) (bool, error) { return false, nil }

// TestWithoutQueue: a message without a queue is never parked, and the topic shows the reason until the message has one. Other messages go
// on, unless the whole topic has no queue.
func TestWithoutQueue(t *testing.T) {
	for arg, tc := range map[string]struct {
		open bool
		why  string
	}{"lost": {true, "the lane has no queue"}, "no topic": {false, "the topic does not exist"}} {
		synctest.Test(t, func(t *testing.T) {
			s, began := New(Ports{Router: lanes{}}, nil, txn.DefaultTiming(), slog.New(slog.DiscardHandler)), time.Now()
			for range 3 {
				all := []txn.Publication{{Place: 1, CreatedAt: began, SelectorArg: []byte(arg)}, {Place: 2, CreatedAt: began}}
				open := s.route(t.Context(), "t", all)
				if open != tc.open || all[0].Refused != "" || all[0].Waits != tc.open || (all[1].Route.Queue.Broker != "") != tc.open {
					t.Errorf("%s: got open %t and %+v, want open %t and a first message that waits", arg, open, all, tc.open)
				}
				if got, want := s.Stalled(), map[string]string{"t": tc.why}; !maps.Equal(got, want) {
					t.Errorf("%s: got the stalls %v, want %v", arg, got, want)
				}
				time.Sleep(time.Hour)
			}
			s.route(t.Context(), "t", []txn.Publication{{Place: 1, SelectorArg: []byte(arg)}})
			s.route(t.Context(), "t", []txn.Publication{{Place: 1}})
			if got := s.Stalled(); len(got) > 0 {
				t.Errorf("%s: got the stalls %v after the message has a queue", arg, got)
			}
		})
	}
}
