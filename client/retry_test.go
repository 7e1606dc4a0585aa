package client_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/client"
)

// Submit repeats the same request, whichever part of the exchange got lost.
func TestSubmitRepeats(t *testing.T) {
	t.Parallel()

	for name, first := range map[string]step{
		"connection cut":       cutConnection,
		"half an answer":       cutMidAnswer,
		"no answer":            hang,
		"busy":                 problem(429, "overloaded"),
		"broker away":          problem(503, "broker_unavailable"),
		"still running":        problem(409, "conflict"),
		"unexpected":           problem(500, "internal"),
		"not decided":          transaction(202, "unknown", "none"),
		"a proxy's 502":        htmlPage(502),
		"a proxy's 503":        htmlPage(503),
		"a proxy's 504":        htmlPage(504),
		"a date in the past":   problem(503, "overloaded", "Retry-After", "Mon, 02 Jan 2006 15:04:05 GMT"),
		"a senseless interval": problem(503, "overloaded", "Retry-After", "soon"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := serve(t, first, first, committed)
			retry := quickRetry
			if name == "no answer" {
				retry.AttemptTimeout = time.Second
			}
			c := newClient(t, s.URL, client.WithRetry(retry))

			got, err := c.Submit(t.Context(), order)
			if err != nil || got.State != client.StateCommitted {
				t.Fatalf("got %v (%v), want it committed", got, err)
			}

			seen := s.requests()
			allSame := len(seen) == 3 && seen[0].Body == seen[1].Body && seen[0].Body == seen[2].Body
			if !allSame || !strings.Contains(seen[0].Body, `"id":"0`) {
				t.Errorf("got %v, want the same request three times, with an id", seen)
			}
		})
	}
}

// Submit does not repeat a request after an error that another attempt cannot change.
func TestSubmitGivesUp(t *testing.T) {
	t.Parallel()

	for _, tc := range []struct {
		status int
		code   string
	}{
		{400, "invalid_request"}, {401, "unauthenticated"}, {403, "forbidden"},
		{404, "unknown_kind"}, {413, "payload_too_large"},
		{415, "unsupported_media_type"}, {422, "rejected"}, {422, "idempotency_mismatch"},
	} {
		t.Run(tc.code, func(t *testing.T) {
			t.Parallel()

			s := serve(t, problem(tc.status, tc.code))
			_, err := newClient(t, s.URL).Submit(t.Context(), order)

			var failed *client.SubmitError
			var p *client.Problem
			isProblem := errors.As(err, &p) && p.Status == tc.status && p.RequestID == "r-1"
			unchanged := errors.As(err, &failed) && !failed.Unknown
			if !errors.Is(err, client.Code(tc.code)) || !isProblem || !unchanged {
				t.Errorf("got %v, want %s, and that nothing was changed", err, tc.code)
			}
			if errors.Is(err, client.CodeNotFound) {
				t.Error("the error is also of another code")
			}
			if n := len(s.requests()); n != 1 || failed.Attempts != 1 {
				t.Errorf("got %d requests, want 1", n)
			}
		})
	}
}

// SubmitError.Unknown depends on all attempts, not only on the last one.
func TestSubmitSaysWhatIsUnknown(t *testing.T) {
	t.Parallel()

	busy := problem(503, "overloaded")
	rejected := problem(422, "rejected")
	for name, tc := range map[string]struct {
		steps []step
		want  bool
	}{
		"always busy":                 {[]step{busy}, false},
		"cut, then busy":              {[]step{cutConnection, busy}, true},
		"busy, then cut":              {[]step{busy, cutConnection}, true},
		"cut, then rejected":          {[]step{cutConnection, rejected}, false},
		"cut, then no key any more":   {[]step{cutConnection, problem(401, "unauthenticated")}, true},
		"never decided":               {[]step{transaction(202, "unknown", "none")}, true},
		"still running":               {[]step{problem(409, "conflict")}, true},
		"unexpected, then a mismatch": {[]step{problem(500, "internal"), problem(422, "idempotency_mismatch")}, false},
		"a proxy's 403":               {[]step{htmlPage(403)}, true},
		"another's 201":               {[]step{htmlPage(201)}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := serve(t, tc.steps...)
			_, err := newClient(t, s.URL).Submit(t.Context(), order)

			var failed *client.SubmitError
			if !errors.As(err, &failed) || failed.Unknown != tc.want || failed.ID == "" {
				t.Errorf("got %v, want a SubmitError with Unknown %t and the id", err, tc.want)
			}
			if strings.Contains(err.Error(), "not to be shown") {
				t.Errorf("the error has a foreign text: %v", err)
			}
		})
	}
}

// notListening returns an address that refuses connections, and a function that
// starts to listen on it.
func notListening(t *testing.T) (addr string, begin func() net.Listener) {
	t.Helper()

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr = l.Addr().String()
	l.Close()

	return addr, func() net.Listener {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			t.Error(err)
		}
		return l
	}
}

// listenLate calls begin when the client tries to connect for the second time.
type listenLate struct {
	http.Transport
	attempts int
	begin    func()
}

func (l *listenLate) RoundTrip(r *http.Request) (*http.Response, error) {
	l.attempts++
	if l.attempts == 2 {
		l.begin()
	}
	return l.Transport.RoundTrip(r)
}

func TestNobodyListensAtFirst(t *testing.T) {
	t.Parallel()

	for name, call := range map[string]func(context.Context, *client.Client) error{
		"submit": func(ctx context.Context, c *client.Client) error {
			_, err := c.Submit(ctx, order)
			return err
		},
		"send": func(ctx context.Context, c *client.Client) error {
			_, err := c.Send(ctx, client.MessageRequest{Topic: "t", ShardKey: "k", Message: client.Message{Body: 1}})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			addr, begin := notListening(t)
			late := &listenLate{}
			var server http.Server
			late.begin = func() {
				l := begin()
				server.Handler = http.HandlerFunc(committed)
				go func() { _ = server.Serve(l) }()
			}
			t.Cleanup(func() { server.Close() })
			c := newClient(t, "http://"+addr, client.WithHTTPClient(&http.Client{Transport: late}))

			if err := call(t.Context(), c); err != nil || late.attempts != 2 {
				t.Errorf("got %v after %d attempts, want success at the second", err, late.attempts)
			}
		})
	}

	addr, _ := notListening(t)
	_, err := newClient(t, "http://"+addr).Submit(t.Context(), order)
	var failed *client.SubmitError
	if !errors.As(err, &failed) || failed.Unknown || failed.Attempts != quickRetry.Attempts {
		t.Errorf("nobody ever listens: got %v, want %d attempts, and that nothing was changed",
			err, quickRetry.Attempts)
	}
}

// Send repeats a message only if it certainly was not sent.
func TestSendRepeatsOnlyWhatWasNotSent(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct {
		first    step
		attempts int
	}{
		"the service is busy":    {problem(503, "overloaded"), 2},
		"the broker is away":     {problem(503, "broker_unavailable"), 2},
		"too many of this key":   {problem(429, "overloaded"), 2},
		"a proxy's 503":          {htmlPage(503), 1},
		"connection cut":         {cutConnection, 1},
		"half an answer":         {cutMidAnswer, 1},
		"no answer":              {hang, 1},
		"not confirmed":          {problem(504, "unconfirmed"), 1},
		"unexpected":             {problem(500, "internal"), 1},
		"not a request":          {problem(400, "invalid_request"), 1},
		"something else answers": {htmlPage(200), 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := serve(t, tc.first, answer(201, `{"status": "SEND_OK"}`))
			retry := quickRetry
			if name == "no answer" {
				retry.AttemptTimeout = time.Second
			}
			c := newClient(t, s.URL, client.WithRetry(retry))

			got, err := c.Send(t.Context(), client.MessageRequest{
				Topic:    "t",
				ShardKey: "k",
				Message:  client.Message{Body: "b"},
			})
			if n := len(s.requests()); n != tc.attempts || (err == nil) != (n == 2) {
				t.Errorf("got %v (%v) after %d requests, want %d", got, err, n, tc.attempts)
			}
		})
	}
}

func TestRetryAfterIsHonoured(t *testing.T) {
	t.Parallel()

	s := serve(t, problem(503, "overloaded", "Retry-After", "1"), committed)
	start := time.Now()
	if _, err := newClient(t, s.URL).Submit(t.Context(), order); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(start); took < time.Second {
		t.Errorf("the second attempt came after %s, want at least the second that was asked for", took)
	}

	long := serve(t, problem(503, "overloaded", "Retry-After", "6"), committed)
	start = time.Now()
	_, err := newClient(t, long.URL).Submit(t.Context(), order)
	var p *client.Problem
	asksForSix := errors.As(err, &p) && p.RetryAfter == 6*time.Second
	if !asksForSix || len(long.requests()) != 1 || time.Since(start) > 3*time.Second {
		t.Errorf("more than MaxWait: got %v after %d requests, want the problem at once", err, len(long.requests()))
	}
}

// The context bounds all attempts together. The client does not begin a pause
// that would outlast the context, and a pause that has begun ends with it.
func TestContextBoundsAttempts(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		c := newMemoryClient(t, problem(503, "overloaded", "Retry-After", "4"))
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		start := time.Now()
		if _, err := c.Submit(ctx, order); !errors.Is(err, context.DeadlineExceeded) ||
			!errors.Is(err, client.CodeOverloaded) || time.Since(start) > 0 {
			t.Errorf("a deadline before the pause ends: got %v after %s, want both errors at once",
				err, time.Since(start))
		}

		const cancelAfter = 500 * time.Millisecond // while the client waits to retry
		cancelled, stop := context.WithCancel(t.Context())
		time.AfterFunc(cancelAfter, stop)
		start = time.Now()
		if _, err := c.Submit(cancelled, order); !errors.Is(err, context.Canceled) ||
			!errors.Is(err, client.CodeOverloaded) || time.Since(start) > cancelAfter {
			t.Errorf("cancelled in the pause: got %v after %s, want both errors at once", err, time.Since(start))
		}

		_, err := c.Submit(cancelled, order)
		var failed *client.SubmitError
		untried := errors.As(err, &failed) && !failed.Unknown && failed.Attempts == 0
		if !untried || !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled before the first attempt: got %v, want that nothing was changed", err)
		}
	})

	hanging := serve(t, hang)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	_, err := newClient(t, hanging.URL).Submit(ctx, order)
	var failed *client.SubmitError
	if !errors.As(err, &failed) || !failed.Unknown || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the time ends in an attempt: got %v, want that the outcome is unknown", err)
	}
}

// If the context ends just as an answer arrives, the error names both.
func TestContextEndsWithAnswer(t *testing.T) {
	t.Parallel()

	ctx, cancel := context.WithCancel(t.Context())
	c := newMemoryClient(t, func(w http.ResponseWriter, r *http.Request) {
		problem(503, "overloaded")(w, r)
		cancel()
	})

	_, err := c.Submit(ctx, order)
	if !errors.Is(err, context.Canceled) || !errors.Is(err, client.CodeOverloaded) {
		t.Errorf("got %v, want both errors", err)
	}
}
