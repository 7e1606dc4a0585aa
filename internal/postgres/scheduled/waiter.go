package scheduled

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
)

// An ordered key gets a short wait first, and long ones if that has failed. One wait of each
// length runs at a time, so a key that stays locked does not delay a busy one.
const (
	shortWait = time.Second
	longWait  = 30 * time.Second

	// minPoolForLongWaits keeps a small pool free for requests.
	minPoolForLongWaits = 6
)

// lockWaiter lets due messages queue for the lock of their key, in the background.
// The lock of a busy key passes from one waiting transaction to the next, so a pass
// never finds it free. A lockWaiter is safe for concurrent use.
type lockWaiter struct {
	db *postgres.DB

	mu       sync.Mutex
	waiting  map[time.Duration]int64 // the key lock of each running wait, by its timeout
	failedAt map[int64]time.Time     // by key lock
	released int                     // messages since the last call of collect
}

func newLockWaiter(db *postgres.DB) *lockWaiter {
	return &lockWaiter{db: db, waiting: make(map[time.Duration]int64), failedAt: make(map[int64]time.Time)}
}

// offer starts waits for some of the busy keys. The batch must have the first due
// messages of these keys.
func (w *lockWaiter) offer(ctx context.Context, b *dueBatch, busy []int64) {
	w.mu.Lock()
	defer w.mu.Unlock()

	maps.DeleteFunc(w.failedAt, func(_ int64, at time.Time) bool { return time.Since(at) > 10*longWait })
	byLastTry := func(a, b int64) int { return w.failedAt[a].Compare(w.failedAt[b]) }
	mayWaitLong := w.db.Pool().Stat().MaxConns() >= minPoolForLongWaits

	for _, keyLock := range slices.SortedFunc(slices.Values(busy), byLastTry) {
		if keyLock == w.waiting[shortWait] || keyLock == w.waiting[longWait] {
			continue
		}

		_, hasFailed := w.failedAt[keyLock]
		_, isLongTaken := w.waiting[longWait]
		timeout := shortWait
		if hasFailed && mayWaitLong && !isLongTaken {
			timeout = longWait
		}

		if _, isTaken := w.waiting[timeout]; !isTaken {
			w.waiting[timeout] = keyLock
			go w.wait(ctx, b.only(keyLock), timeout)
		}
	}
}

// wait publishes the messages of one key. It reports no error, because the passes
// keep trying the same messages.
func (w *lockWaiter) wait(ctx context.Context, b *dueBatch, timeout time.Duration) {
	released, err := w.lockAndRelease(ctx, b, timeout)

	w.mu.Lock()
	defer w.mu.Unlock()

	keyLock := w.waiting[timeout]
	delete(w.waiting, timeout)
	if err != nil {
		w.failedAt[keyLock] = time.Now()
		return
	}

	delete(w.failedAt, keyLock)
	w.released += released
}

const setTimeouts = `SELECT set_config('lock_timeout', $1, true), set_config('statement_timeout', $2, true)`

func (w *lockWaiter) lockAndRelease(ctx context.Context, b *dueBatch, timeout time.Duration) (released int, err error) {
	limit := timeout + w.db.Timing().StatementTimeout
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	queries := &pgx.Batch{}
	queries.Queue(setTimeouts, strconv.FormatInt(timeout.Milliseconds(), 10), strconv.FormatInt(limit.Milliseconds(), 10))
	queries.Queue(`SELECT txsvc.lock_key($1)`, b.locks[0])
	queueSettings(queries)
	queries.Queue(releaseLockedKey, b.args()).QueryRow(func(row pgx.Row) error { return row.Scan(nil, &released) })

	err = w.db.Pool().AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		return sessions.Own(conn.Conn()).SendBatch(ctx, queries).Close()
	})
	return released, err
}

// collect returns the number of messages that were published since the last call, and
// whether a wait is running.
func (w *lockWaiter) collect() (released int, isWaiting bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	released = w.released
	w.released = 0

	return released, len(w.waiting) > 0
}
