//go:build full || long

package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/client"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// patientRetry lets a client retry for longer than a restart of the service takes.
var patientRetry = client.WithRetry(client.Retry{
	Attempts: 200,
	Wait:     20 * time.Millisecond,
	MaxWait:  200 * time.Millisecond,
})

// TestGoClientThroughCuts: connections break and answers get lost while the
// client submits many transactions. Each transaction commits and its message is
// visible once, and the client reports that for each.
func TestGoClientThroughCuts(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()
	balancer := httptest.NewServer(cuttingProxy(t, s))
	defer balancer.Close()
	c := newClient(e, balancer.URL, patientRetry)

	const submitters, each = 8, 25
	var running sync.WaitGroup
	for i := range submitters {
		running.Go(func() {
			for j := range each {
				got, err := c.Submit(t.Context(), orderOf("", fmt.Sprintf("customer-%d", i), fmt.Sprint(j)))
				if err != nil || got.State != client.StateCommitted {
					t.Errorf("got %+v (%v), want it committed", got, err)
				}
			}
		})
	}
	running.Wait()

	if got := e.CheckOrders(servicetest.RecoverLimit); got != submitters*each {
		t.Errorf("got %d committed transactions, want %d", got, submitters*each)
	}
}

// cuttingProxy forwards requests to the service, and breaks the connection of the
// first four attempts of each: before the service has the request, while it
// works, before its answer, and within its answer. It counts attempts, because
// cuts by the clock would let no request through on a slow machine.
func cuttingProxy(t *testing.T, s *servicetest.Service) http.HandlerFunc {
	var attempts sync.Map // by body
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		counter, _ := attempts.LoadOrStore(string(body), new(atomic.Int32))
		attempt := counter.(*atomic.Int32).Add(1)
		if err != nil || attempt == 1 {
			panic(http.ErrAbortHandler)
		}

		request, err := http.NewRequestWithContext(t.Context(), r.Method, s.URL+r.RequestURI, bytes.NewReader(body))
		if err != nil {
			t.Error(err)
			return
		}
		request.Header = r.Header

		forwarding := new(http.Client)
		if attempt == 2 {
			forwarding.Timeout = 2 * time.Millisecond
		}
		response, err := forwarding.Do(request)
		if err == nil {
			defer response.Body.Close()
			body, err = io.ReadAll(response.Body)
		}
		if err != nil || attempt <= 3 {
			panic(http.ErrAbortHandler)
		}

		maps.Copy(w.Header(), response.Header)
		w.WriteHeader(response.StatusCode)
		if attempt == 4 {
			_, _ = w.Write(body[:len(body)/2])
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		}
		_, _ = w.Write(body)
	}
}

// TestGoClientAcrossADeath: the service dies after the COMMIT and before the
// answer. The client retries, and gets the answer from the next process. There
// is one message.
func TestGoClientAcrossADeath(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start("TXSVC_FAILPOINT=committed@1").Ready()
	n := e2e.NewNetwork(t, strings.TrimPrefix(s.URL, "http://"), nil)
	c := newClient(e, "http://"+n.Addr(), patientRetry)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	type outcome struct {
		*client.Transaction
		err error
	}
	done := make(chan outcome, 1)
	go func() {
		got, err := c.Submit(ctx, orderOf("", "acme", ""))
		done <- outcome{got, err}
	}()

	s.AwaitDeath()
	n.Retarget(strings.TrimPrefix(e.Start().Ready().URL, "http://"))

	got := <-done
	if got.err != nil || got.State != client.StateCommitted || !got.Replayed {
		t.Fatalf("got %+v (%v), want the answer of the first attempt, replayed", got.Transaction, got.err)
	}

	if delivered, err := c.WaitDelivered(ctx, got.ID); err != nil || delivered.MessageID == "" {
		t.Errorf("got %+v (%v), want it delivered", delivered, err)
	}
	if got := e.CheckOrders(servicetest.RecoverLimit); got != 1 {
		t.Errorf("got %d committed transactions, want 1", got)
	}
}
