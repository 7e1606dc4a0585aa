package sessions

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
)

// ConnsOutsidePool is the number of connections that a process has besides its
// pool: one listens, and one confirms commits.
const ConnsOutsidePool = 2

// ErrFull says that the server refuses further connections. Its detail is safe
// to show to anybody.
var ErrFull = txn.DatabaseUnavailable(nil, "the database has no connection left: "+
	"the connection limit of the role or the database, or max_connections, is reached")

// IsFull reports whether a new connection was refused because there are too
// many. No statement was sent then.
func IsFull(err error) bool { return errors.Is(err, ErrFull) || isTooManyConnections(err) }

func isTooManyConnections(err error) bool {
	connecting, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok {
		return false
	}

	e, ok := errors.AsType[*pgconn.PgError](connecting)
	return ok && e.Code == "53300"
}

// limit is what the pool knows about the server's limits on connections. Other
// replicas and programs count against the same limits, so only a refusal tells
// that one is reached.
type limit struct {
	maxConns  atomic.Int32 // the lowest limit that applies to the role; 0: not known
	closeNext atomic.Bool  // the next connection that is taken from the pool is closed

	mu         sync.Mutex
	refusedAt  time.Time
	nextTry    time.Time
	yieldedAt  time.Time   // when a connection was last given up for others
	resetTimer *time.Timer // closes the pool's connections when refusals have ended
}

// mayConnect reports whether a new connection should be tried. After a refusal,
// it allows one at a time, because each try costs the server a process and a
// login.
func (l *limit) mayConnect() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	if now.Sub(l.refusedAt) < serverFullTTL && now.Before(l.nextTry) {
		return false
	}

	l.nextTry = now.Add(refusalTTL)
	return true
}

// connected records a new connection, so that the next one may be tried at once.
func (l *limit) connected(most int32) {
	l.maxConns.Store(most)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.nextTry = time.Time{}
}

// refused records a refusal, at which the pool had this number of connections. A
// pool that kept all it has would lock out other replicas, also a new one in a
// rolling restart. So it gives one up from time to time, and calls reset when
// the rush is over.
func (l *limit) refused(openConns int32, reset func()) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.refusedAt = time.Now()
	if openConns > minKeptConns && time.Since(l.yieldedAt) > yieldInterval {
		l.yieldedAt = l.refusedAt
		l.nextTry = l.refusedAt.Add(2 * refusalTTL)
		l.closeNext.Store(true)
	}

	if l.resetTimer == nil {
		l.resetTimer = time.AfterFunc(serverFullTTL, reset)
	}
	l.resetTimer.Reset(serverFullTTL)
}

// minKeptConns is the number of connections that a pool keeps even if other
// clients need them.
const minKeptConns = 2
