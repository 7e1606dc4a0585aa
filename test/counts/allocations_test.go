//go:build full || long

package counts

import (
	"fmt"
	"math"
	"net/http"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

const (
	connections = 16
	// The background allocates in each round too. A published message needs only
	// about ten allocations, so its rounds are larger.
	requestsPerRound, publishedPerRound = 1500, 15000
	// Background work grows with a round's duration, and the first round opens
	// sessions. So the lowest round counts.
	rounds = 3
)

// allocations returns how often the whole service allocates for one message of the
// way, until that message is delivered, and how many bytes.
func allocations(e *servicetest.Env, s *servicetest.Service, c *client, w way) (count, bytes float64) {
	e.T.Helper()

	n := requestsPerRound
	if w.kind == "" {
		n = publishedPerRound
	}

	count, bytes = fewestDuring(e.T, s, func() {
		must(e.T, sendRound(e.T, c, w, n))
		awaitSent(e)
	})
	scrapeCount, scrapeBytes := fewestDuring(e.T, s, func() {})

	return (count - scrapeCount) / float64(n), (bytes - scrapeBytes) / float64(n)
}

// fewestDuring returns the service's allocations in the cheapest of the rounds. They
// include those of one scrape.
func fewestDuring(t *testing.T, s *servicetest.Service, round func()) (count, bytes float64) {
	t.Helper()

	totals := func() (count, bytes float64) {
		status, page := s.Page("/metrics")
		if status != http.StatusOK {
			t.Fatalf("/metrics: got %d", status)
		}
		return servicetest.SumOf(t, page, "go_memstats_mallocs_total"),
			servicetest.SumOf(t, page, "go_memstats_alloc_bytes_total")
	}

	count, bytes = math.Inf(1), math.Inf(1)
	for range rounds {
		countBefore, bytesBefore := totals()
		round()
		countAfter, bytesAfter := totals()

		count = min(count, countAfter-countBefore)
		bytes = min(bytes, bytesAfter-bytesBefore)
	}

	return count, bytes
}

func sendRound(t *testing.T, c *client, w way, n int) error {
	prefix := newID()
	if w.kind == "" {
		return c.publishMany(t.Context(), w, prefix, n)
	}

	// Further messages leave in batches whose size follows the machine's speed. So
	// they wait for the round's end, and leave in full batches.
	if w.kind == "further" {
		hold, err := c.db.Begin(t.Context())
		must(t, err)
		defer func() { must(t, hold.Rollback(t.Context())) }()

		_, err = hold.Exec(t.Context(), `LOCK TABLE txsvc.sending IN EXCLUSIVE MODE`)
		must(t, err)
	}

	var senders errgroup.Group
	senders.SetLimit(connections)
	for i := range n {
		senders.Go(func() error { return c.send(t.Context(), w, fmt.Sprint(prefix, i)) })
	}

	return senders.Wait()
}
