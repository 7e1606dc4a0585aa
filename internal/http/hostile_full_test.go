//go:build full || long

package http_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/http/listener"
	"github.com/txsvc/txsvc/internal/txn"
)

// unfinished is like hostile, for requests that stop in the middle.
func unfinished() []hostileRequest {
	return []hostileRequest{
		{
			"a body that does not come",
			strings.TrimSuffix(postRaw("", order), order[3:]),
			400,
			"did not arrive in time",
			true,
		},
		{"a header that does not come", "GET /healthz HTTP/1.1\r\nHost: x\r\n", 0, "", true},
		{"nothing", "", 0, "", true},
	}
}

func TestUnfinishedRequests(t *testing.T) {
	s := serveHarness(t, setupConcurrent(t), 1000, func(timing *txn.Timing, _ *listener.Transport) {
		timing.HeaderTimeout = 2 * time.Second
		timing.BodyTimeout = time.Second
		timing.IdleTimeout = 2 * time.Second
	})
	goroutines := s.goroutines(t)

	var all sync.WaitGroup
	for _, test := range unfinished() {
		all.Go(func() { t.Run(test.name, func(t *testing.T) { test.send(t, s) }) })
	}
	all.Wait()

	s.awaitIdle(t, goroutines)
}
