package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// RequestCounter counts the requests of all tests, to give each a new id.
var RequestCounter atomic.Int64

// Load posts this number of requests, spread over the kinds, keys and replicas,
// with twelve clients at once. It returns the number of answers 201. It does
// not repeat requests that fail because a replica dies or a dependency is away.
func Load(t *testing.T, replicas []*servicetest.Service, kinds []string, keys, requests int) (created int) {
	t.Helper()
	created, _ = TimedLoad(t, replicas, kinds, keys, requests)
	return created
}

// TimedLoad is like Load, and also returns the durations of the requests, sorted.
func TimedLoad(
	t *testing.T, replicas []*servicetest.Service, kinds []string, keys, requests int,
) (created int, took []time.Duration) {
	t.Helper()
	var wg sync.WaitGroup
	var mu sync.Mutex
	next := 0
	for range 12 {
		wg.Go(func() {
			for {
				mu.Lock()
				i := next
				next++
				mu.Unlock()
				if i >= requests {
					return
				}

				id := fmt.Sprintf("%s-%d", kinds[i%len(kinds)], RequestCounter.Add(1))
				start := time.Now()
				a, err := replicas[i%len(replicas)].Post("/v1/transactions",
					CountedRequest(kinds[i%len(kinds)], id, fmt.Sprint("key-", i%keys)))

				mu.Lock()
				took = append(took, time.Since(start))
				switch {
				case err != nil:
				case a.HTTPStatus == http.StatusCreated:
					created++
				case a.HTTPStatus < http.StatusInternalServerError && a.HTTPStatus != http.StatusTooManyRequests &&
					a.HTTPStatus != http.StatusAccepted:
					t.Errorf("%s: got %d %s", id, a.HTTPStatus, a.Raw)
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()

	slices.Sort(took)
	return created, took
}

// PostOrders posts this number of orders at once. It repeats an order if the
// broker was too busy. It returns how many answers said "delivered".
func PostOrders(s *servicetest.Service, prefix string, count int) (delivered int) {
	s.T.Helper()
	answers := make([]servicetest.Answer, count)
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() {
			for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
				var err error
				answers[i], err = s.Post("/v1/orders", servicetest.Order(fmt.Sprint(prefix, i), fmt.Sprint(prefix, i)))
				if err != nil || answers[i].HTTPStatus != http.StatusServiceUnavailable {
					return
				}
			}
		})
	}
	wg.Wait()

	for _, a := range answers {
		if a.Delivery == "delivered" {
			delivered++
		}
	}
	return delivered
}

// PublishNumbered publishes messages from several sessions, and returns how
// many have committed; some roll back on purpose. Each message gets the next
// number of its shard key, from the counters that CountedKinds use.
func PublishNumbered(e *servicetest.Env, sessions, each, keys int) int {
	e.T.Helper()
	var committed atomic.Int64
	var wg sync.WaitGroup
	for session := range sessions {
		wg.Go(func() {
			for i := range each {
				// Lock the key before the counter, in the same order as the
				// local transactions of ordered kinds.
				end := "COMMIT"
				id := "NULL"
				if i%7 == 3 {
					end = "ROLLBACK"
				}
				if i%5 == 1 {
					id = fmt.Sprintf("'chosen-%d-%d'", session, i)
				}

				_, err := e.DB.Exec(context.Background(), fmt.Sprintf(`BEGIN;
					CREATE TEMP TABLE IF NOT EXISTS made (id text) ON COMMIT DELETE ROWS;
					SAVEPOINT s; SELECT txsvc.publish('%[1]s', '%[2]s', 'never'); ROLLBACK TO s;
					INSERT INTO made SELECT txsvc.publish('%[1]s', '%[2]s', 'x', id => %[3]s);
					INSERT INTO counters VALUES ('%[2]s', 1) ON CONFLICT (key) DO UPDATE SET n = counters.n + 1;
					INSERT INTO numbers SELECT id, n FROM made, counters WHERE key = '%[2]s'; %[4]s`,
					e.Topic, fmt.Sprint("key-", (session+i)%keys), id, end))
				if err != nil {
					e.T.Errorf("publishing: %v", err)
				} else if end == "COMMIT" {
					committed.Add(1)
				}
			}
		})
	}

	wg.Wait()
	return int(committed.Load())
}
