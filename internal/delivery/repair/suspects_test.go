package repair

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

const (
	companyTopics = 100
	companyQueues = 16
)

// company is a world with many more topics than "t". Each has a stopped group.
type company struct {
	*world
	inDoubt string // a topic with an unconfirmed message
	ahead   string // a topic whose group is beyond the end
	shared  string // a topic with another producer in its last queue
	unread  string // a topic without groups

	topicLooks, queueLooks atomic.Int64
	held                   []string // the topics of the first partial hold
}

func (c *company) AllTopics(context.Context) (all, noRewind []string, err error) {
	for i := range companyTopics - 1 {
		all = append(all, fmt.Sprint("t", i))
	}
	return append(all, "t"), all, nil
}

func (*company) AllQueues(context.Context, string) (queues []txn.Queue, _ error) {
	for id := range companyQueues {
		queues = append(queues, txn.Queue{Broker: "a", ID: id})
	}
	return queues, nil
}

func (c *company) PendingQueues(context.Context, string, time.Time) ([]txn.PendingQueue, error) {
	return []txn.PendingQueue{{Topic: c.inDoubt, InDoubt: c.inDoubt != ""}}, nil
}

func (c *company) TopicGroups(_ context.Context, topic, _ string) (txn.TopicGroups, error) {
	c.topicLooks.Add(1)
	return txn.TopicGroups{Exist: topic != c.unread, MayBeAhead: topic == c.ahead}, nil
}

func (*company) HasHiddenConsumer(context.Context, *txn.Truncation, string) (bool, error) {
	return false, nil
}

func (c *company) GroupOffsets(_ context.Context, topic string, _ txn.Queue) ([]txn.GroupOffset, error) {
	c.queueLooks.Add(1)

	offset := int64(0)
	if topic == c.ahead {
		offset = 5000
	}
	return []txn.GroupOffset{{Group: "g", Offset: &offset}}, nil
}

func (c *company) Read(ctx context.Context, topic string, q txn.Queue, from, to int64, visit func(txn.Queued)) error {
	return c.world.Read(ctx, topic, q, from, to, func(m txn.Queued) {
		m.Own = topic != c.shared || q.ID < companyQueues-1
		visit(m)
	})
}

func (*company) RewindCommand(context.Context, *txn.Truncation, string, int64) string { return "" }

func (c *company) ReleaseLoss(_ context.Context, l *txn.Loss, _ time.Duration) error {
	if c.held == nil {
		c.held = holdFor(txn.KnownBroker{Name: "a", NoticedAt: l.NoticedAt}, []txn.Loss{*l}).topics
	}
	return nil
}

// restart returns how long the repair has taken.
func (c *company) restart(t *testing.T) time.Duration {
	t.Helper()
	known := txn.KnownBroker{
		Name: "a", IncarnationChanged: true, NoticedAt: time.Now(), SeenAt: time.Now().Add(-time.Minute),
	}
	ports := Ports{Store: c, Logs: c, Consumers: c, Evidence: c, Wake: func() {}}

	if _, err := NewReconciler(ports, Config{}, txn.DefaultTiming()).Repair(t.Context(), known); err != nil {
		t.Fatal(err)
	}

	return time.Since(known.NoticedAt)
}

func TestCleanRestartLooksAtNoQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &company{world: newWorld(), inDoubt: "t7"}

		if got := c.restart(t); got != reportInterval {
			t.Errorf("got a hold of %s, want %s", got, reportInterval)
		}
		if topics, queues := c.topicLooks.Load(), c.queueLooks.Load(); topics > 2*companyTopics || queues > 0 {
			t.Errorf("got %d looks at topics and %d at queues, want at most %d and none", topics, queues, 2*companyTopics)
		}
	})
}

func TestOnlySuspectsWait(t *testing.T) {
	for name, tc := range map[string]struct {
		lost           int
		inDoubt, ahead string
		shared, unread string
		want           []string
	}{
		"lost rows":              {lost: 10, want: []string{"t"}},
		"an unconfirmed message": {lost: 10, inDoubt: "t7", want: []string{"t", "t7"}},
		"another producer":       {lost: 10, shared: "t7", want: []string{"t", "t7"}},
		"no consumers":           {lost: 10, inDoubt: "t7", shared: "t7", unread: "t7", want: []string{"t"}},
		"no loss":                {inDoubt: "t7", shared: "t7"},
		"only an offset":         {ahead: "t3", want: []string{"t3"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &company{world: newWorld(), inDoubt: tc.inDoubt, ahead: tc.ahead, shared: tc.shared, unread: tc.unread}
			c.truncate(tc.lost)

			c.restart(t)
			if !slices.Equal(c.held, tc.want) {
				t.Errorf("%s: got the waiting topics %q, want %q", name, c.held, tc.want)
			}
			if slices.ContainsFunc(c.recorded.Truncations, func(t txn.Truncation) bool { return t.Topic == tc.inDoubt }) {
				t.Errorf("%s: got the truncations %+v, want none without a proof after the hold", name, c.recorded.Truncations)
			}
		})
	}
}
