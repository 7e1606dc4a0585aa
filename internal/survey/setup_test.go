package survey_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/survey"
)

// cluster imitates brokers. TestSurveyor in package rocketmq asks a real one.
type cluster struct {
	t *testing.T

	mu      sync.Mutex
	brokers []string
	queues  map[queue][]time.Time      // when each message was stored; zero: it was deleted
	offsets map[string]map[queue]int64 // by group
	members map[string]survey.Members  // by group
	refused map[string]bool            // the groups and topics without a right
	frozen  map[string]bool            // brokers
	calls   map[string]int             // by broker
}

type queue struct {
	broker, topic string
	id            int
}

// run runs a test on a fake clock, with the brokers a and b.
func run(t *testing.T, test func(t *testing.T, c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, &cluster{
			t:       t,
			brokers: []string{"a", "b"},
			queues:  make(map[queue][]time.Time),
			offsets: make(map[string]map[queue]int64),
			members: make(map[string]survey.Members),
			refused: make(map[string]bool),
			frozen:  make(map[string]bool),
			calls:   make(map[string]int),
		})
	})
}

// start starts a replica's survey, and waits for its first round.
func (c *cluster) start(topics ...string) *survey.Survey {
	s := survey.New(c)
	s.Follow(topics, nil)

	go s.Run(c.t.Context())
	synctest.Wait()
	return s
}

// pass advances the clock, and waits for the rounds that are due.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (c *cluster) change(do func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	do()
}

func (c *cluster) send(q queue, n int) {
	c.change(func() { c.queues[q] = append(c.queues[q], slices.Repeat([]time.Time{time.Now()}, n)...) })
}

// consume moves the group's offset forward by n.
func (c *cluster) consume(group string, q queue, n int64) {
	c.change(func() {
		if c.offsets[group] == nil {
			c.offsets[group] = make(map[queue]int64)
		}
		c.offsets[group][q] += n
	})
}

func (c *cluster) connect(group string, topics ...string) {
	c.change(func() { c.members[group] = survey.Members{Count: 1, Topics: topics} })
}

// call counts a call about a group or topic, and runs do if the broker answers it.
func (c *cluster) call(broker, about string, do func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls[broker]++

	switch {
	case c.frozen[broker]:
		c.mu.Unlock()
		select {
		case <-time.After(5 * time.Second):
		case <-c.t.Context().Done():
		}
		c.mu.Lock()
		return context.DeadlineExceeded
	case c.refused[about]:
		return survey.Refusal("no right on " + about)
	}

	do()
	return nil
}

func (c *cluster) Hosts(string) (brokers []string, unseen string) { return c.brokers, "" }

func (c *cluster) Groups(_ context.Context, broker, topic string) (groups []string, err error) {
	err = c.call(broker, topic, func() {
		for group, offsets := range c.offsets {
			if _, ok := offsets[queue{broker, topic, 0}]; ok {
				groups = append(groups, group)
			}
		}
		for group, members := range c.members {
			if slices.Contains(members.Topics, topic) {
				groups = append(groups, group)
			}
		}
	})
	return groups, err
}

func (c *cluster) Members(_ context.Context, broker, group string) (members survey.Members, err error) {
	err = c.call(broker, group, func() { members = c.members[group] })
	return members, err
}

func (c *cluster) Positions(_ context.Context, broker, group, topic string) (all []survey.Position, err error) {
	err = c.call(broker, group, func() {
		queues := slices.Collect(maps.Keys(c.offsets[group]))
		if topic != "" {
			queues = []queue{{broker, topic, 0}}
		}

		subscribed := c.members[group].Topics
		for _, q := range queues {
			if q.broker != broker || len(subscribed) > 0 && !slices.Contains(subscribed, q.topic) {
				continue
			}

			p := survey.Position{Topic: q.topic, Queue: q.id, Offset: c.offsets[group][q], End: int64(len(c.queues[q]))}
			if p.Offset > 0 {
				p.LastReadAt = c.queues[q][p.Offset-1]
			}
			all = append(all, p)
		}
	})
	return all, err
}

func (c *cluster) RetryPositions(_ context.Context, broker, group, topic string) (all []survey.Position, err error) {
	err = c.call(broker, group, func() {
		if q := (queue{broker, topic, 0}); len(c.queues[q]) > 0 {
			all = []survey.Position{{Topic: topic, Offset: c.offsets[group][q], End: int64(len(c.queues[q]))}}
		}
	})
	return all, err
}

func (c *cluster) Unread(_ context.Context, broker, group, topic string) (map[int]survey.Unread, error) {
	unread := make(map[int]survey.Unread)
	return unread, c.call(broker, topic, func() {
		for id := range 2 {
			q := queue{broker, topic, id}
			switch rest := c.queues[q][c.offsets[group][q]:]; {
			case len(rest) == 0:
			case rest[0].IsZero():
				unread[id] = survey.Unread{Deleted: true}
			default:
				unread[id] = survey.Unread{Age: time.Since(rest[0])}
			}
		}
	})
}

func everyTopic(string) bool { return true }

// want compares a report with a line for each group, and one for the detail if there is one.
func want(t *testing.T, s *survey.Survey, lines ...string) {
	t.Helper()
	if got := describe(s.Report(everyTopic)); !slices.Equal(got, lines) {
		t.Errorf("got %q, want %q", got, lines)
	}
}

func describe(report survey.Report) (lines []string) {
	for _, g := range report.Groups {
		line := fmt.Sprintf("%s %s", g.Name, g.State)
		if g.HasOffsets {
			line += fmt.Sprintf(", lag %d, oldest %s", g.Lag, g.Oldest)
		}
		if s := g.Stall; s.For > 0 {
			line += fmt.Sprintf(", %s at %s %s:%d@%d", s.For, s.Topic, s.Broker, s.Queue, s.Offset)
		}
		lines = append(lines, line)
	}

	if report.Detail != "" {
		lines = append(lines, report.Detail)
	}
	return lines
}
