package survey_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/survey"
)

var (
	a0 = queue{"a", "orders", 0}
	a1 = queue{"a", "orders", 1}
	b0 = queue{"b", "orders", 0}
)

// An orderly consumer hangs in one queue, and goes on in the others.
func TestStuckInOneQueue(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.connect("billing", "orders")
		c.send(a1, 5)
		c.consume("billing", a1, 2)
		c.consume("billing", a0, 0)
		s := c.start("orders")

		for range 12 {
			c.send(a0, 10)
			c.consume("billing", a0, 10)
			pass(survey.Interval)
		}
		want(t, s, "billing stuck, lag 3, oldest 3m0s, 3m0s at orders a:1@2")

		// A new replica needs two readings, and then agrees.
		restarted := c.start("orders")
		want(t, restarted, "billing ok, lag 3, oldest 3m0s")
		pass(survey.Interval)
		want(t, restarted, "billing stuck, lag 3, oldest 3m15s, 3m15s at orders a:1@2")

		s.Follow([]string{"orders", "payments"}, nil)
		pass(0)
		want(t, s, "billing stuck, lag 3, oldest 3m15s, 3m15s at orders a:1@2")

		c.consume("billing", a1, 3)
		pass(survey.Interval)
		want(t, s, "billing ok, lag 0, oldest 0s")
	})
}

func TestCatchingUpIsNotStuck(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.send(a0, 100)
		c.consume("billing", a0, 1) // behind a proxy, so no consumer is connected
		pass(48 * time.Hour)
		s := c.start("orders")

		for range 4 {
			c.consume("billing", a0, 1)
			pass(survey.Interval)
		}
		pass(time.Minute)
		want(t, s, "billing ok, lag 95, oldest 48h2m0s, 1m0s at orders a:0@5")
	})
}

// The time without messages does not count.
func TestFirstMessageAfterSilence(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.send(a0, 1)
		c.consume("billing", a0, 1)
		s := c.start("orders")

		pass(time.Hour)
		c.send(a0, 1)
		pass(2 * survey.Interval)
		want(t, s, "billing ok, lag 1, oldest 30s, 30s at orders a:0@1")
	})
}

func TestStuckWithoutOffset(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.connect("billing", "orders")
		c.send(b0, 2)
		s := c.start("orders")

		pass(3 * time.Minute)
		want(t, s, "billing stuck, lag 2, oldest 3m0s, 3m0s at orders b:0@0")
	})
}

func TestRetriesCount(t *testing.T) {
	for topic, wantLine := range map[string]string{
		"%RETRY%billing":         "billing stuck, lag 2, oldest 3m0s, 3m0s at %RETRY%billing a:0@0",
		"%RETRY%billing_orders":  "billing stuck, lag 2, oldest 3m0s, 3m0s at %RETRY%billing_orders a:0@0",
		"%RETRY%billing+orders":  "billing stuck, lag 2, oldest 3m0s, 3m0s at %RETRY%billing+orders a:0@0",
		"%RETRY%billing_foreign": "billing ok, lag 0, oldest 0s",
		"foreign":                "billing ok, lag 0, oldest 0s",
	} {
		run(t, func(t *testing.T, c *cluster) {
			c.refused["%RETRY%billing_orders"] = true // as access control does
			c.consume("billing", a0, 0)
			c.send(queue{"a", topic, 0}, 2)
			c.consume("billing", queue{"a", topic, 0}, 0)
			s := c.start("orders")

			pass(3 * time.Minute)
			want(t, s, wantLine)
		})
	}
}

func TestAbandonedGroup(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.brokers = []string{"a"}
		c.send(a0, 3)
		c.consume("hung", a0, 1)
		c.connect("hung", "orders")
		c.consume("stopped", a0, 1)
		s := c.start("orders")

		pass(24 * time.Hour)
		want(t, s,
			"hung stuck, lag 2, oldest 24h0m0s, 24h0m0s at orders a:0@1",
			"stopped stuck, lag 2, oldest 24h0m0s, 24h0m0s at orders a:0@1")

		// A new message in another queue does not wake the stopped group's alert.
		c.send(a1, 1)
		c.consume("stopped", a1, 0)
		pass(time.Hour)
		const hung = "hung stuck, lag 2, oldest 25h0m0s, 25h0m0s at orders a:0@1"
		want(t, s, hung, "stopped abandoned, lag 3, oldest 25h0m0s")

		c.change(func() { clear(c.queues[a0]) })
		want(t, c.start("orders"), "hung ok, lag 2, oldest 0s", "stopped abandoned, lag 3, oldest 1h0m0s")
	})
}

// A group keeps its offsets in a topic that it has left.
func TestEndedSubscription(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		payments := queue{"a", "payments", 0}
		c.send(a0, 3)
		c.consume("billing", a0, 1)
		c.consume("elsewhere", a0, 1)
		c.connect("elsewhere", "foreign")
		pass(72 * time.Hour)

		c.send(payments, 2)
		c.consume("billing", payments, 1)
		s := c.start("orders", "payments")
		pass(3 * time.Minute)
		want(t, s, "billing stuck, lag 1, oldest 3m0s, 3m0s at payments a:0@1")
	})
}

func TestBroadcasting(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.send(a0, 3)
		c.members["cache"] = survey.Members{Count: 2, Broadcasting: true, Topics: []string{"orders"}}
		s := c.start("orders")

		pass(time.Hour)
		want(t, s, "cache broadcasting")
	})
}

func TestMissingRights(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.consume("billing", a0, 0)
		c.refused["billing"] = true
		c.refused["payments"] = true
		s := c.start("orders", "payments", "refunds")
		want(t, s, "billing unknown", "no right on billing; no right on payments")

		if got := describe(s.Report(func(topic string) bool { return topic == "refunds" })); got != nil {
			t.Errorf("for another topic: got %q, want nothing", got)
		}

		if s.IsForeign("stranger") {
			t.Error("got a foreign group, although a topic's groups are not known")
		}

		c.change(func() { clear(c.refused) })
		pass(survey.Interval)
		want(t, s, "billing ok, lag 0, oldest 0s")
		if s.IsForeign("billing") || !s.IsForeign("stranger") {
			t.Error("got other foreign groups than the stranger")
		}
	})
}

// A frozen broker keeps its last readings, and delays neither reports nor other brokers.
func TestFrozenBroker(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.send(b0, 2)
		c.consume("billing", b0, 1)
		c.consume("mail", a0, 0)
		for i := range 100 {
			c.consume(fmt.Sprint("other-", i), b0, 2) // a round of b takes over a minute
		}
		s := c.start("orders")
		pass(3 * time.Minute)

		c.change(func() { c.frozen["b"] = true })
		pass(survey.Interval)
		c.send(a0, 4)
		pass(survey.Interval)

		got := describe(s.Report(everyTopic))
		wantLines := []string{
			"billing stuck, lag 1, oldest 3m0s, 3m0s at orders b:0@1",
			"mail ok, lag 4, oldest 0s",
			"other-0 unknown, lag 0, oldest 0s",
			"broker b does not answer",
		}
		if got = append(got[:3], got[len(got)-1]); !slices.Equal(got, wantLines) {
			t.Errorf("got %q, want %q", got, wantLines)
		}

		c.change(func() { clear(c.frozen) })
		pass(2 * survey.Interval)
		if got := s.Report(everyTopic).Detail; got != "" {
			t.Errorf("after the broker's return: got %q, want a complete report", got)
		}
	})
}

func TestUnreadIsNotComplete(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		want(t, survey.New(c), "the brokers have not been asked yet")
		want(t, survey.Blind("a proxy"), "a proxy")

		c.frozen["b"] = true
		want(t, c.start("orders"), "broker b has not been read yet")
	})
}

// TestCallsAreBounded counts what docs/consumers.md states, for 1,000 topics and 50 groups.
func TestCallsAreBounded(t *testing.T) {
	const topics, groups = 1000, 50

	for _, test := range []struct {
		name           string
		lag            int
		lacksOffsets   bool
		first, further int // calls in the first round, and at most in each later one
	}{
		{name: "healthy", first: 1100, further: 200},
		{name: "all stuck", lag: 1, first: 1200, further: 300},
		{name: "all stuck without offsets", lag: 1, lacksOffsets: true, first: 1300, further: 400},
	} {
		run(t, func(t *testing.T, c *cluster) {
			c.brokers = []string{"a"}

			var names []string
			for i := range topics {
				q := queue{"a", fmt.Sprint("topic-", i), 0}
				group := fmt.Sprint("group-", i%groups)
				names = append(names, q.topic)

				c.send(q, test.lag)
				c.connect(group, append(c.members[group].Topics, q.topic)...)
				if !test.lacksOffsets {
					c.consume(group, q, 0)
				}
			}

			s := c.start(names...)
			if got := c.calls["a"]; got != test.first {
				t.Errorf("%s: got %d calls in the first round, want %d", test.name, got, test.first)
			}

			c.consume("late", queue{"a", "topic-999", 0}, 0)
			for round := range 20 {
				c.change(func() { clear(c.calls) })
				pass(survey.Interval)
				s.Report(everyTopic)

				if got, limit := c.calls["a"], test.further+2; got > limit { // two are for the late group
					t.Errorf("%s: got %d calls in round %d, want at most %d", test.name, got, round, limit)
				}
				if got := len(s.Report(everyTopic).Groups); round == 9 && got != groups+1 {
					t.Errorf("%s: got %d groups after 150 s, want the late one, too", test.name, got)
				}
			}

			for _, g := range s.Report(everyTopic).Groups[:groups] {
				if g.Lag != int64(test.lag*topics/groups) || (g.State == survey.StateStuck) != (test.lag > 0) {
					t.Errorf("%s: got %+v, want the lag of all its topics", test.name, g)
				}
			}
		})
	}
}
