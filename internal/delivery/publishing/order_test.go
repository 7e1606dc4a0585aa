package publishing

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
)

// recovering has the brokers of a topic. They are closed for the first questions, and then take every message.
type recovering struct{ closedFor int }

func (r *recovering) IsOpen(txn.Group) bool {
	r.closedFor--
	return r.closedFor < 0
}

func (*recovering) Brokers(string) []string { return []string{"b"} }

func (*recovering) Send(_ context.Context, claims []txn.Claim) map[string]bool {
	visible := make(map[string]bool)
	for _, c := range claims {
		visible[c.Message.TxID] = true
	}
	return visible
}

// TestNoOvertaking: when the first message of an ordered key cannot be sent, a later one that was taken with it is not sent either.
func TestNoOvertaking(t *testing.T) {
	for name, tc := range map[string]struct {
		arg       string // of the first message
		closedFor int
		unordered bool
		want      []string
	}{
		"nothing is wrong":                             {want: []string{"first", "second", "other"}},
		"its broker comes back just after it":          {closedFor: 1, want: []string{"other"}},
		"its selector refuses it":                      {arg: "wrong", want: []string{"other"}},
		"its lane has no queue":                        {arg: "lost", want: []string{"other"}},
		"it goes to another queue, and may fail there": {arg: "elsewhere", want: []string{"first", "other"}},
		"the topic is not ordered":                     {arg: "lost", unordered: true, want: []string{"second", "other"}},
	} {
		t.Run(name, func(t *testing.T) {
			brokers := &recovering{closedFor: tc.closedFor}
			s := New(Ports{Router: lanes{}, Availability: brokers, Outbox: brokers, Ends: new(Ends)}, nil, txn.DefaultTiming(), slog.New(slog.DiscardHandler))
			all := []txn.Publication{
				{Ordered: !tc.unordered, Message: txn.Message{TxID: "first", ShardKey: "k"}, SelectorArg: []byte(tc.arg)},
				{Ordered: !tc.unordered, Message: txn.Message{TxID: "second", ShardKey: "k"}},
				{Ordered: !tc.unordered, Message: txn.Message{TxID: "other", ShardKey: "l"}},
			}
			s.route(t.Context(), "t", all)
			taken := slices.DeleteFunc(all, func(p txn.Publication) bool { return p.Route.Queue.Broker == "" && p.Refused == "" })
			a := newArchive(nil, "t")
			s.sendInParts(t.Context(), &batch{taken: taken}, a)
			var got []string
			for _, p := range a.end() {
				got = append(got, p.Message.TxID)
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("got %v sent, want %v", got, tc.want)
			}
		})
	}
}
