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
		"many topics":      {topics: 900, rounds: 1, want: 36},
		"fresh routes":     {topics: 900},
		"a refused topic":  {topics: 900, isRefused: true, want: 1},
		"a changed master": {topics: 900, isMoved: true, want: 90},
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

			if tc.isMoved {
				c.mastersChangedAt = time.Now().Add(time.Millisecond)
			}

			time.Sleep(time.Duration(tc.rounds) * interval)
			if got := len(c.dueRoutes()); got != tc.want {
				t.Errorf("%s: got %d due routes, want %d", name, got, tc.want)
			}
		})
	}
}

// Many routes are refreshed evenly, and none gets older than with Java's client.
func TestManyRoutesStayFresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Client{cfg: Config{RefreshInterval: 10 * time.Second}}
		fetch := func(topic string) { c.routes.Store(topic, &Route{Topic: topic, Fetched: time.Now()}) }
		for i := range 1000 {
			fetch(fmt.Sprint("t", i))
		}

		time.Sleep(10 * time.Second)
		for round := range 100 {
			if age := time.Since(c.routesByAge()[0].Fetched); round > routeShares && age > 30*time.Second {
				t.Fatalf("got a route of the age %s, want at most 30s", age)
			}

			due := c.dueRoutes()
			if len(due) != 40 {
				t.Fatalf("got %d due routes, want 40", len(due))
			}
			for _, topic := range due {
				fetch(topic)
			}

			time.Sleep(minRefreshGap + c.refreshPause())
		}
	})
}

func TestAllRoutesFollowAChangedMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Client{cfg: Config{RefreshInterval: 10 * time.Second}}
		fetch := func(topic string) { c.routes.Store(topic, &Route{Topic: topic, Fetched: time.Now()}) }
		for i := range 1000 {
			fetch(fmt.Sprint("t", i))
		}

		time.Sleep(time.Second)
		c.mastersChangedAt = time.Now()
		for range refreshesPerInterval {
			for _, topic := range c.dueRoutes() {
				fetch(topic)
			}
			time.Sleep(c.refreshPause())
		}

		if oldest := c.routesByAge()[0]; oldest.Fetched.Before(c.mastersChangedAt) {
			t.Errorf("got an outdated route of %s, want none", oldest.Topic)
		}
	})
}

// Topics with equal answers share the decoding, but not the result.
func TestRouteDecoder(t *testing.T) {
	const answer = `{"brokerDatas": [{"brokerName": "a", "brokerAddrs": {"0": "a:1"}}],
		"queueDatas": [{"brokerName": "a", "readQueueNums": %d}]}`

	var d routeDecoder
	for i, queues := range []int{4, 4, 8} {
		topic := fmt.Sprint("t", i)
		got, err := d.decode(topic, fmt.Appendf(nil, answer, queues))
		if err != nil || got.Topic != topic || got.Queues[0].Read != queues {
			t.Fatalf("got %+v, %v, want %d queues of %s", got, err, queues, topic)
		}

		got.Queues[0].Read = 0 // as mergeRoutes may do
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
