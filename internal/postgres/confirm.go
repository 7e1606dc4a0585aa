package postgres

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
)

// A committed row can still be lost, because others can see it before it is
// durable. Local transactions that share a round trip wait for the disk and the
// standbys only at the last COMMIT. And with synchronous standbys, the wait for
// them may have been cancelled, or cut off by a restart of the server. If the
// server then crashes, or a standby takes over, the row is gone.
//
// So the service does not act on a row just because it can read it. Either this
// process has got the answer to its own COMMIT, or it makes a write after the
// read and waits for the answer. The disk and the standbys receive everything
// in the order of the log, so that answer also confirms the row.

// ErrUnconfirmed says that a COMMIT had to wait for standbys, and none has
// confirmed it.
var ErrUnconfirmed = errors.New("no standby has confirmed the commit")

// Flush is SQL that writes a record to the write-ahead log, and so waits for
// the disk and the standbys like a COMMIT. A transaction that writes nothing to
// that log would not wait.
const Flush = `SELECT txsvc.flush()::text`

// queryConfirmation returns whether COMMIT waits for standbys. It writes like
// Flush, but only if rows that it can see may not be durable yet: COMMIT waits
// for standbys, or a part of the write-ahead log is not known to be on the
// disk.
const queryConfirmation = `SELECT
	current_setting('synchronous_standby_names') <> ''
		AND current_setting('synchronous_commit') NOT IN ('off', 'local'),
	CASE WHEN txsvc.may_be_lost() THEN txsvc.flush() END`

// AwaitDurable waits until all rows that were read before the call are durable. A
// row can be readable earlier, if its COMMIT did not wait for the disk or for
// the standbys. Confirming does not detect a crash of the server since the
// read. waits says whether COMMIT waits for standbys. The error is
// ErrUnconfirmed if they do not answer in time, or an error of the database.
func (db *DB) AwaitDurable(ctx context.Context) (waits bool, err error) {
	return db.confirmer.await(ctx)
}

// confirmer finds out whether the rows that were read are durable. Concurrent
// callers share one write, which begins after the last of them has asked. The
// confirmer has its own connection, so that a missing standby does not block
// connections of the pool. It is safe for concurrent use.
type confirmer struct {
	pool   *sessions.Pool // for its settings, and for a connection if the server has no other
	timing txn.Timing
	log    *slog.Logger
	ctx    context.Context // ends when the database is closed
	conn   *pgx.Conn       // used only by the goroutine that writes; nil: not connected
	// doubted says that the last known COMMIT was not confirmed.
	doubted atomic.Bool
	warned  atomic.Bool // a warning has been logged

	mu        sync.Mutex
	now, next *confirmation // the write under way, and the next one
}

// confirmation is one write, for the callers that asked before it began.
type confirmation struct {
	began time.Time
	done  chan struct{}
	waits bool // COMMIT waits for standbys
	err   error
}

func (c *confirmer) await(ctx context.Context) (waits bool, err error) {
	w := c.join()
	if w == nil {
		return true, ErrUnconfirmed
	}

	timer := time.NewTimer(c.timing.ConfirmTimeout)
	defer timer.Stop()

	select {
	case <-w.done:
		return w.waits, w.err
	case <-timer.C:
		c.recordUnconfirmedCommit()
	case <-ctx.Done():
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			c.recordUnconfirmedCommit()
		}
	}

	return true, ErrUnconfirmed
}

// join returns the confirmation that the caller has to wait for, and starts it
// if none is running. It returns nil if the running one has already exceeded
// ConfirmTimeout, because waiting for the next would be useless.
func (c *confirmer) join() *confirmation {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.now == nil:
		c.now = &confirmation{began: time.Now(), done: make(chan struct{})}
		go c.run(c.now)
		return c.now
	case time.Since(c.now.began) > c.timing.ConfirmTimeout:
		return nil
	case c.next == nil:
		c.next = &confirmation{done: make(chan struct{})}
	}

	return c.next
}

func (c *confirmer) run(w *confirmation) {
	for w != nil {
		w.waits, w.err = c.write()
		c.logRecovery(w)

		c.mu.Lock()
		close(w.done)
		c.now = c.next
		c.next = nil

		w = c.now
		if w != nil {
			w.began = time.Now()
		} else if c.ctx.Err() != nil {
			c.disconnect()
		}
		c.mu.Unlock()
	}
}

// logRecovery ends the doubt after a successful write, and logs that if a
// warning was logged before.
func (c *confirmer) logRecovery(w *confirmation) {
	if w.err != nil || !c.doubted.CompareAndSwap(true, false) {
		return
	}

	wasWarned := c.warned.Swap(false)
	if wasWarned && w.waits {
		c.log.InfoContext(c.ctx, "standbys confirm commits again")
	}
}

func (c *confirmer) write() (waits bool, err error) {
	if c.conn != nil && (c.conn.IsClosed() || !sessions.Silent(c.conn.PgConn().Conn())) {
		c.disconnect()
	}

	timeout := c.timing.ConfirmWriteTimeout
	if c.conn == nil {
		timeout += c.pool.Config().ConnConfig.ConnectTimeout
	}

	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()

	if c.conn == nil {
		c.conn, err = sessions.Connect(ctx, c.pool)
		if sessions.IsFull(err) {
			return c.writeInPool(ctx)
		}
		if err != nil {
			return true, err
		}
	}

	if waits, err = confirmOnConn(ctx, c.conn); err != nil {
		c.disconnect()
	}
	return waits, err
}

func (c *confirmer) writeInPool(ctx context.Context) (waits bool, err error) {
	conn, err := c.pool.Acquire(ctx)
	if err != nil {
		return true, err
	}
	defer conn.Release()

	return confirmOnConn(ctx, conn.Conn())
}

func confirmOnConn(ctx context.Context, conn *pgx.Conn) (waits bool, err error) {
	session := sessions.Of(conn)
	session.TakeUnconfirmed() // forget whether an earlier COMMIT of this session was unconfirmed

	err = sessions.Own(conn).QueryRow(ctx, queryConfirmation).Scan(&waits, new(*bool))
	if err == nil && session.TakeUnconfirmed() {
		err = ErrUnconfirmed
	}

	return waits || err != nil, err
}

func (c *confirmer) disconnect() {
	if c.conn == nil {
		return
	}

	sessions.HangUp(c.ctx, c.conn)
	c.conn = nil
}

// recordSlowWrite remembers that a write did not end in time. It may have waited for
// standbys, or it may just have been slow; the next confirmation tells.
func (c *confirmer) recordSlowWrite() { c.doubted.Store(true) }

// recordUnconfirmedCommit remembers that a COMMIT was not confirmed in time, and logs
// the first case.
func (c *confirmer) recordUnconfirmedCommit() {
	c.doubted.Store(true)
	if c.warned.CompareAndSwap(false, true) {
		c.log.WarnContext(c.ctx, "failed to confirm commits: the database waits for a standby, or does not answer; "+
			"transactions are \"unknown\" until it answers")
	}
}

// close waits for the write under way. c.ctx must be done.
func (c *confirmer) close() {
	c.mu.Lock()
	defer c.mu.Unlock()

	for c.now != nil {
		w := c.now
		c.mu.Unlock()
		<-w.done
		c.mu.Lock()
	}

	c.disconnect()
}
