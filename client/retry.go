package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"time"
)

// Retry says how often and how long the client tries. Fields that are zero have
// their defaults.
type Retry struct {
	// Attempts is the largest number of attempts, the first one included. With
	// 1, nothing is repeated. The default is 6.
	Attempts int
	// Wait is the pause after the first attempt. It doubles after each further
	// attempt, and half of it is random. The default is 100 ms.
	Wait time.Duration
	// MaxWait is the longest pause. When the service asks for a longer one
	// (Retry-After), the request fails at once. The default is 10 s.
	MaxWait time.Duration
	// AttemptTimeout bounds one attempt. The default is 30 s. It may be shorter
	// than the slowest transaction, because a repeated request waits for the
	// transaction that is still running.
	AttemptTimeout time.Duration
}

func (r Retry) withDefaults() Retry {
	if r.Attempts <= 0 {
		r.Attempts = 6
	}
	if r.Wait <= 0 {
		r.Wait = 100 * time.Millisecond
	}
	if r.MaxWait <= 0 {
		r.MaxWait = 10 * time.Second
	}
	if r.AttemptTimeout <= 0 {
		r.AttemptTimeout = 30 * time.Second
	}
	return r
}

// do calls try until it succeeds, until retryable says that repeating is useless,
// or until attempts or time run out. It returns the last error of try. If the
// time ran out, the error also wraps that of the context.
func (r Retry) do(ctx context.Context, retryable func(error) bool, try func() error) (attempts int, err error) {
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}

	wait := min(r.Wait, r.MaxWait)
	for attempts = 1; ; attempts++ {
		err = try()
		if err == nil {
			return attempts, nil
		}
		if attempts >= r.Attempts || !retryable(err) || errors.Is(err, ctx.Err()) {
			return attempts, err
		}
		if ctx.Err() != nil {
			return attempts, fmt.Errorf("%w; no time is left for another attempt: %w", err, ctx.Err())
		}

		pause := wait/2 + rand.N(wait/2+1)
		var p *Problem
		if errors.As(err, &p) && p.RetryAfter > 0 {
			if p.RetryAfter > r.MaxWait {
				return attempts, err
			}
			// Added to the random pause, so that clients with the same
			// Retry-After do not retry together.
			pause += p.RetryAfter
		}

		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < pause {
			return attempts, fmt.Errorf("%w; no time is left for another attempt: %w", err, context.DeadlineExceeded)
		}

		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return attempts, fmt.Errorf("%w; waiting for another attempt: %w", err, ctx.Err())
		}

		wait = min(2*wait, r.MaxWait)
	}
}

// retryIdempotent is the retry rule for requests that are safe to repeat: it reports
// whether another attempt may succeed.
func retryIdempotent(err error) bool {
	var p *Problem
	if !errors.As(err, &p) {
		return isTransient(err)
	}

	return slices.Contains([]int{
		http.StatusTooManyRequests,
		http.StatusInternalServerError,
		http.StatusBadGateway,
		http.StatusServiceUnavailable,
		http.StatusGatewayTimeout,
	}, p.Status)
}

// retryIfNotExecuted is the retry rule for requests that must not run twice: it
// reports whether the request certainly did not run, because the service says
// so or could not be reached. A 503 without a code is from a proxy, which may
// have forwarded the request.
func retryIfNotExecuted(err error) bool {
	var p *Problem
	if !errors.As(err, &p) {
		return isDialError(err)
	}

	return p.Code != "" && (p.Status == http.StatusServiceUnavailable || p.Status == http.StatusTooManyRequests)
}

// isTransient reports whether a later attempt may succeed after this error of a
// connection.
func isTransient(err error) bool {
	var certificate *tls.CertificateVerificationError
	return !errors.As(err, &certificate) && !errors.Is(err, context.Canceled)
}

// isDialError reports whether the client could not even connect.
func isDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}
