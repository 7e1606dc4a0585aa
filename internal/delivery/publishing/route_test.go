package publishing

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// lanes is a Router that has no queue for the key "lost", and that follows some arguments.
type lanes struct{}

func (lanes) Route(_ context.Context, _ txn.Destination, in txn.SelectorInput) (txn.Route, error) {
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

// TestLostMessage: a message without a queue does not delay others. If it still has none after a while, it is parked with
// the reason.
func TestLostMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Ports{Router: lanes{}}, []Topic{{Declared: txn.DeclaredTopic{Name: "t"}}}, txn.DefaultTiming(), slog.New(slog.DiscardHandler))
		look := func() (lost txn.Publication) {
			all := []txn.Publication{{Ordered: true, Message: txn.Message{TxID: "1", ShardKey: "lost"}}, {Ordered: true, Message: txn.Message{TxID: "2", ShardKey: "k"}}}
			s.route(t.Context(), "t", all)
			if got := all[1].Route.Queue.Broker; got != "b" {
				t.Errorf("the other message: got the broker %q, want b", got)
			}
			return all[0]
		}
		for range 2 {
			if p := look(); p.Refused != "" || p.Route.Queue.Broker != "" {
				t.Errorf("at first: got %+v, want it to wait", p)
			}
		}
		time.Sleep(lostAfter + 1)
		if p := look(); !strings.Contains(p.Refused, "the lane has no queue") {
			t.Errorf("later: got the reason %q", p.Refused)
		}
	})
}

func (lanes) Unread(string, txn.Queue) bool { return false }

func (lanes) Removed(context.Context, string, txn.Queue) (bool, error) { return false, nil }

// TestManyLostMessages: when a lane has had no queue for long, its old messages in later batches are parked at once. New ones wait.
func TestManyLostMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := New(Ports{Router: lanes{}}, nil, txn.DefaultTiming(), slog.New(slog.DiscardHandler)), time.Now()
		parks := func(id string, created time.Time) bool {
			all := []txn.Publication{{CreatedAt: created, Message: txn.Message{TxID: id, ShardKey: "lost"}}}
			s.route(t.Context(), "t", all)
			return all[0].Refused != ""
		}
		early := parks("1", began)
		time.Sleep(lostAfter + 1)
		got := [...]bool{early, parks("1", began), parks("2", began), parks("3", time.Now())}
		if want := [...]bool{false, true, true, false}; got != want {
			t.Errorf("parked: got %v, want %v", got, want)
		}
	})
}
