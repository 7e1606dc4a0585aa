package survey_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/survey"
)

// slowCounter waits for a silent broker in each count.
type slowCounter struct{ isDown atomic.Bool }

func (c *slowCounter) Count(ctx context.Context, _ deadletters.Filter) (deadletters.Counts, error) {
	<-ctx.Done()
	if c.isDown.Load() {
		return deadletters.Counts{}, errors.New("no database")
	}
	return deadletters.Counts{Groups: []deadletters.GroupCount{{Group: "billing", Open: 36}}}, nil
}

// An outage of the database does not end the alert about dead letters.
func TestCountOutlastsOutage(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		counter := &slowCounter{}
		s := c.start()
		s.Follow([]string{"orders"}, counter)

		wantCounts := func(groups int, detail string) {
			t.Helper()
			if got := s.DeadLetters(); len(got.Groups) != groups || got.Detail != detail {
				t.Errorf("got %+v, want %d groups and the detail %q", got, groups, detail)
			}
		}

		pass(0)
		want(t, s) // the offsets do not wait for the count
		wantCounts(0, "the dead letters have not been counted yet")

		pass(survey.Interval)
		wantCounts(1, "")

		counter.isDown.Store(true)
		pass(survey.Interval)
		wantCounts(1, "the database does not answer")
	})
}

// replayedCounter has one dead letter of the group billing, which was replayed.
type replayedCounter struct{}

func (replayedCounter) Count(context.Context, deadletters.Filter) (deadletters.Counts, error) {
	replayed := deadletters.GroupCount{Group: "billing", Topics: []string{"orders"}, Count: 1}
	return deadletters.Counts{Groups: []deadletters.GroupCount{replayed}}, nil
}

// A broker hides a retry topic to which the group's present client does not subscribe.
func TestUnreadReplayIsStuck(t *testing.T) {
	for _, topic := range []string{"%RETRY%billing", "%RETRY%billing_orders"} {
		run(t, func(t *testing.T, c *cluster) {
			retries := queue{"a", topic, 0}
			c.connect("billing", "orders")
			c.send(retries, 1)
			s := c.start()
			s.Follow([]string{"orders"}, replayedCounter{})

			pass(3 * time.Minute)
			want(t, s, "billing stuck, lag 1, oldest 3m0s, 3m0s at "+topic+" a:0@0")
			if !s.IsListed("billing") || s.IsListed("biling") {
				t.Error("want exactly the group billing to be listed")
			}

			c.consume("billing", retries, 1)
			pass(survey.Interval)
			want(t, s, "billing ok, lag 0, oldest 0s")
		})
	}
}

func TestForeignBroker(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		if survey.New(c).IsForeignBroker("elsewhere") {
			t.Error("got a foreign broker before the first round, want none")
		}

		s := c.start("orders")
		pass(0)
		if s.IsForeignBroker(c.brokers[0]) || !s.IsForeignBroker("elsewhere") {
			t.Error("want exactly the broker without topics to be foreign")
		}
	})
}
