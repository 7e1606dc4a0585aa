package http_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/auth/access"
	httpapi "github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/txn"
)

const order = `{"shard_key":"acme","payload":{}}`

// setupLimited is an API with keys and limits.
func setupLimited(t testing.TB, overload httpapi.Overload) *keyedHarness {
	h := setupKeyed(t)

	config := h.config()
	h.registry = prometheus.NewRegistry()
	config.Registerer = h.registry
	config.Gatherer = h.registry
	config.Access.Authenticator = &access.Authenticator{Keyrings: []*access.Keyring{h.keyring}}
	config.Overload = overload
	h.handler = newHandler(t, config)

	return h
}

// The test uses a fake clock, because the limits count by the second.
func TestLimitsOfKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := setupLimited(t, httpapi.Overload{
			Keys: access.NewLimiter(access.Limits{Rate: access.Rate{PerSecond: .4, Burst: 2}}),
		})
		shop := h.key(access.Principal{Name: "shop", Scopes: access.Scopes()})
		none := h.key(access.Principal{Name: "none", Scopes: access.Scopes(), Rate: new(access.Rate)})

		for range 2 {
			h.requestAs(shop, http.MethodPost, "/v1/orders", order).want(http.StatusCreated)
		}

		for _, path := range []string{"/v1/orders", "/v1/transactions", "/v1/messages"} {
			a := h.requestAs(shop, http.MethodPost, path, "{ no JSON, and not looked at")
			p := a.problem(http.StatusTooManyRequests, "overloaded")
			wantHeader(t, a, "Retry-After", "3") // at 0.4 requests a second, the next one is allowed in 2.5 s
			if want := "this key has sent more requests than its rate of 24/m,burst=2 allows"; p.Detail != want {
				t.Errorf("got %q, want %q", p.Detail, want)
			}
		}

		// Reading has a limit of its own.
		h.requestAs(shop, http.MethodGet, "/v1/transactions/x", "").want(http.StatusOK)
		h.requestAs(none, http.MethodPost, "/v1/orders", order).want(http.StatusCreated)
		h.get("/healthz").want(http.StatusOK)

		wantRefused(t, h.registry, "key_rate", 3)
		if log := h.log.String(); strings.Count(log, "requests refused as overloaded") != 1 ||
			strings.Contains(log, `"status":429,"duration_ms"`) {
			t.Errorf("want one record for all refusals of a second:\n%s", log)
		}
	})
}

func wantRefused(t *testing.T, registry *prometheus.Registry, reason string, n int) {
	t.Helper()

	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == "txsvc_key_refused_total" && m.GetLabel()[0].GetValue() == reason &&
				m.GetCounter().GetValue() == float64(n) {
				return
			}
		}
	}

	t.Errorf("want %d refusals counted by %s", n, reason)
}

func TestRequestsInFlightOfAKey(t *testing.T) {
	h := setupLimited(t, httpapi.Overload{Keys: access.NewLimiter(access.Limits{MaxInFlight: 1})})
	shop := h.key(access.Principal{Name: "shop", Scopes: access.Scopes()})
	other := h.key(access.Principal{Name: "other", Scopes: access.Scopes()})

	entered := make(chan bool)
	release := make(chan bool)
	accept := h.transactions.submit
	h.transactions.submit = func(ctx context.Context, r txn.Request) (*txn.Transaction, error) {
		if r.ShardKey == "waits" {
			entered <- true
			<-release
		}
		return accept(ctx, r)
	}

	done := make(chan bool)
	go func() {
		h.requestAs(shop, http.MethodPost, "/v1/orders", `{"shard_key":"waits","payload":{}}`).want(http.StatusCreated)
		close(done)
	}()
	<-entered

	a := h.requestAs(shop, http.MethodPost, "/v1/orders", order)
	p := a.problem(http.StatusTooManyRequests, "overloaded")
	if p.Detail != "this key has 1 requests in flight, which is its limit" {
		t.Errorf("got %q", p.Detail)
	}
	wantHeader(t, a, "Retry-After", "1")
	h.requestAs(other, http.MethodPost, "/v1/orders", order).want(http.StatusCreated)

	close(release)
	<-done
	h.requestAs(shop, http.MethodPost, "/v1/orders", order).want(http.StatusCreated)
	wantRefused(t, h.registry, "key_in_flight", 1)
}

// TestNoRoomNoBody: if there is no room for a transaction, it is refused before
// its body arrives. Other requests are still accepted.
func TestNoRoomNoBody(t *testing.T) {
	var full atomic.Bool
	h := setup(t)
	config := h.config()
	config.Registerer = prometheus.NewRegistry()
	config.Overload.Transactions = func() error {
		if full.Load() {
			return &txn.Error{Code: txn.CodeOverloaded, Detail: "full", RetryAfter: txn.RetrySoon}
		}
		return nil
	}
	h.handler = newHandler(t, config)

	conn := h.connect(t)
	reader := bufio.NewReader(conn)

	full.Store(true)
	for _, expect := range []string{"", "Expect: 100-continue\r\n"} {
		fmt.Fprintf(conn, "POST /v1/orders HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"+
			"%sContent-Length: %d\r\n\r\n", expect, len(order))
		response, err := http.ReadResponse(reader, nil)
		if err != nil {
			t.Fatal(err)
		}

		text, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if response.StatusCode != http.StatusServiceUnavailable ||
			!strings.Contains(string(text), `"code":"overloaded"`) || response.Header.Get("Retry-After") != "1" {
			t.Fatalf("got %s %s, want 503 overloaded", response.Status, text)
		}

		if expect == "" {
			_, _ = io.WriteString(conn, order) // the server still reads the body after the refusal
		}
	}

	for _, path := range []string{"/healthz", "/v1/transactions/x", "/v1/kinds", "/metrics"} {
		h.get(path).want(http.StatusOK)
	}

	full.Store(false)
	h.post("/v1/orders", order).want(http.StatusCreated)
}

// TestRefusalsAreHeld: after a thousand refusals in a row, further ones are
// delayed. Four accepted requests pay for one refusal, delayed or not.
func TestRefusalsAreHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var full atomic.Bool
		h := setup(t)
		config := h.config()
		config.Registerer = prometheus.NewRegistry()
		config.Overload.Transactions = func() error {
			if full.Load() {
				return &txn.Error{Code: txn.CodeOverloaded, Detail: "full", RetryAfter: txn.RetrySoon}
			}
			return nil
		}
		h.handler = newHandler(t, config)

		post := func(n, status int) time.Duration {
			begin := time.Now()
			for range n {
				h.post("/v1/orders", order).want(status)
			}
			return time.Since(begin)
		}

		full.Store(true)
		if took := post(1000, http.StatusServiceUnavailable); took > 0 {
			t.Errorf("the first refusals took %s, want none to be held", took)
		}

		one := post(1, http.StatusServiceUnavailable)
		if one < 750*time.Millisecond || one >= time.Second {
			t.Errorf("one more took %s, want 0.75 to 1s", one)
		}
		if again := post(1, http.StatusServiceUnavailable); again == one {
			t.Errorf("two took exactly %s: those that come together are answered together", one)
		}

		// undelayedAfter counts the refusals without a delay that follow accepted requests.
		undelayedAfter := func(accepted int) (n int) {
			full.Store(false)
			post(accepted, http.StatusCreated)

			full.Store(true)
			for post(1, http.StatusServiceUnavailable) == 0 {
				n++
			}
			return n
		}

		if got := undelayedAfter(20); got != 3 {
			t.Errorf("after 2 delayed refusals and 20 accepted requests: got %d without a delay, want 3", got)
		}

		post(500, http.StatusServiceUnavailable)
		if got := undelayedAfter(108); got != 2 {
			t.Errorf("after a long overload and 108 accepted requests: got %d without a delay, want 2", got)
		}
	})
}
