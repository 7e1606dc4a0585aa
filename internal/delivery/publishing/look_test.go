package publishing

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// notifying is a backlog in topic a, and remembers whether publishers send notifications.
type notifying struct {
	backlog
	on atomic.Bool
}

func (n *notifying) WaitingTopics(_ context.Context, topics []string) ([]string, error) {
	if n.waiting > 0 && topics[0] == "a" {
		return topics[:1], nil
	}
	return nil, nil
}

func (n *notifying) NotifyOn(context.Context, []string) (bool, error) {
	n.on.Store(true)
	return true, nil
}

func (n *notifying) NotifyOff(context.Context, []string) error {
	n.on.Store(false)
	return nil
}

// TestNotificationsAtStart: a new relay has notifications on only if it has no work, however the previous one left them.
func TestNotificationsAtStart(t *testing.T) {
	for _, tc := range []struct {
		waiting      int
		before, want bool
	}{{0, false, true}, {100, false, false}, {100, true, false}} {
		synctest.Test(t, func(t *testing.T) {
			store, brokers := &notifying{backlog: backlog{waiting: tc.waiting, takes: time.Second}}, new(recovering)
			store.on.Store(tc.before)
			ports := Ports{Store: store, Availability: brokers, Outbox: brokers, Ends: new(Ends), LastRequest: time.Now}
			topics := []Topic{{Declared: txn.DeclaredTopic{Name: "a"}}, {Declared: txn.DeclaredTopic{Name: "b"}}}
			s := New(ports, topics, txn.DefaultTiming(), slog.New(slog.DiscardHandler))
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			go s.look(ctx)
			s.runner.Run(ctx)
			if got := store.on.Load(); got != tc.want {
				t.Errorf("%+v: got %t", tc, got)
			}
		})
	}
}
