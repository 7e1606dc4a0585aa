package remoting

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestDueRoutes(t *testing.T) {
	const interval = 10 * time.Second

	for name, tc := range map[string]struct {
		topics, rounds, want int
		isRefused, isMoved   bool
	}{
		"few topics":       {topics: 100, rounds: 1, want: 100},
		"many topics":      {topics: 900, rounds: 1, want: 300},
		"fresh routes":     {topics: 900},
		"a refused topic":  {topics: 900, isRefused: true, want: 1},
		"a changed master": {topics: 900, isMoved: true, want: 900},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &Client{cfg: Config{RefreshInterval: interval}}
			for i := range tc.topics {
				topic := fmt.Sprint("t", i)
				c.routes.Store(topic, &Route{Topic: topic, Fetched: time.Now()})
			}
			if tc.isRefused {
				c.refused.Store("t7", true)
			}

			time.Sleep(time.Duration(tc.rounds) * interval)
			if got := len(c.dueRoutes(tc.isMoved)); got != tc.want {
				t.Errorf("%s: got %d due routes, want %d", name, got, tc.want)
			}
		})
	}
}

// A check of all topics that is out of time must not start a request for each of the rest.
func TestNoRouteIsFetchedOutOfTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()

		// This client has no name servers, so a request would panic.
		_, err := (&Client{}).RefreshRoute(ctx, "t")
		synctest.Wait()

		if !errors.Is(err, ErrNotSent) {
			t.Errorf("got %v, want ErrNotSent", err)
		}
	})
}
