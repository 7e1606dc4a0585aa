package sessions

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// logins spares a server that refuses logins, because each try costs it a process and
// a line in its log. After a refusal, one login is tried per refusalTTL, and the other
// callers share its result. The zero value is ready.
type logins struct {
	mu       sync.Mutex
	refusal  error // of the last login; nil: it has succeeded
	nextTry  time.Time
	isTrying bool // a login has begun since the refusal
}

// sharedRefusal is the refusal of another caller's login.
type sharedRefusal struct{ error }

func (e sharedRefusal) Unwrap() error { return e.error }

// admit returns nil if the caller may log in, and otherwise the server's refusal. It
// waits for a login that is under way, because the server may accept logins again.
func (l *logins) admit(ctx context.Context) error {
	for n := 0; ; n++ {
		isTrying, err := l.check()
		if !isTrying || !pause.For(ctx, waitBackoff.After(n)) {
			return err
		}
	}
}

func (l *logins) check() (isTrying bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.refusal == nil {
		return false, nil
	}
	if time.Now().Before(l.nextTry) {
		return l.isTrying, sharedRefusal{l.refusal}
	}

	l.isTrying = true
	l.nextTry = time.Now().Add(refusalTTL)

	return false, nil
}

// record keeps the result of a login.
func (l *logins) record(err error) {
	if _, isShared := errors.AsType[sharedRefusal](err); isShared {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	l.refusal = nil
	if isRefusal(err) {
		l.refusal = err
	}
	l.isTrying = false
	l.nextTry = time.Now().Add(refusalTTL)
}

// isRefusal reports whether a server was reached, and has not accepted the login. A
// full server does not count, because limit paces those logins.
func isRefusal(err error) bool {
	if err == nil || IsFull(err) || errors.Is(err, context.Canceled) {
		return false
	}
	if e, ok := errors.AsType[*net.OpError](err); ok && e.Op == "dial" {
		return false
	}

	e, ok := errors.AsType[net.Error](err)
	return !ok || !e.Timeout()
}
