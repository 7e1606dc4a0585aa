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
	perRound    = 1500 // messages
	// Background work grows with a round's duration, and the first round opens
	// sessions. So the lowest round counts.
	rounds = 3
)

// allocations returns how often the whole service allocates for one message of the
// way, until that message is delivered, and how many bytes.
func allocations(e *servicetest.Env, s *servicetest.Service, c *client, w way) (count, bytes float64) {
	e.T.Helper()

	totals := func() (count, bytes float64) {
		status, page := s.Page("/metrics")
		if status != http.StatusOK {
			e.T.Fatalf("/metrics: got %d", status)
		}
		return servicetest.SumOf(e.T, page, "go_memstats_mallocs_total"),
			servicetest.SumOf(e.T, page, "go_memstats_alloc_bytes_total")
	}

	count, bytes = math.Inf(1), math.Inf(1)
	for range rounds {
		countBefore, bytesBefore := totals()
		must(e.T, sendRound(e.T, c, w))
		awaitSent(e)
		countAfter, bytesAfter := totals()

		count = min(count, (countAfter-countBefore)/perRound)
		bytes = min(bytes, (bytesAfter-bytesBefore)/perRound)
	}

	return count, bytes
}

func sendRound(t *testing.T, c *client, w way) error {
	prefix := newID()
	if w.kind == "" {
		return c.publishMany(t.Context(), w, prefix, perRound)
	}

	var senders errgroup.Group
	senders.SetLimit(connections)
	for i := range perRound {
		senders.Go(func() error { return c.send(t.Context(), w, fmt.Sprint(prefix, i)) })
	}

	return senders.Wait()
}
