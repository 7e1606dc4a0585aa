package postgres

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// listenPingInterval is how long a LISTEN connection may go without a
	// notification before the service pings it.
	listenPingInterval = 30 * time.Second
	listenRetryDelay   = time.Second
)

// Notify wakes all listening replicas. It uses its own transaction, because a
// COMMIT with a notification takes a lock on the whole database, and all other
// notifying transactions would wait for it.
func (db *DB) Notify(ctx context.Context) error {
	_, err := db.pool.Exec(ctx, `NOTIFY txsvc_relay`)
	return Wrap(err, "notifying other replicas")
}

// errPooled means that LISTEN cannot work, because a connection pooler would
// give the listening session to another client.
var errPooled = errors.New("behind a connection pooler")

// Listen calls wake when a replica has notified, or when a notification may
// have been missed, until ctx is done. It has its own connection outside the
// pool.
func (db *DB) Listen(ctx context.Context, wake func()) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	pause.Loop(ctx, nil, func(ctx context.Context) time.Duration {
		switch err := db.listen(ctx, wake); {
		case errors.Is(err, errPooled):
			db.log.InfoContext(ctx, "the database is behind a connection pooler: prepared statements are off, "+
				"and messages of other replicas are found by polling instead of LISTEN")
			stop()
		case ctx.Err() == nil:
			db.cannotListen.Store(true)
			db.log.DebugContext(ctx, "failed to listen for notifications of other replicas; retrying", "error", err)
		}

		return listenRetryDelay
	})
}

// CannotListen reports whether Listen has lost its connection, or gets none.
func (db *DB) CannotListen() bool { return db.cannotListen.Load() }

func (db *DB) listen(ctx context.Context, wake func()) error {
	conn, err := sessions.Dial(ctx, db.pool)
	if err != nil {
		return err
	}
	defer sessions.HangUp(ctx, conn)

	if sessions.Of(conn).Pooled() {
		return errPooled
	}
	if _, err := conn.Exec(ctx, `LISTEN txsvc_relay`); err != nil {
		return err
	}

	db.cannotListen.Store(false)

	for {
		wake()

		waiting, cancel := context.WithTimeout(ctx, listenPingInterval)
		_, err := conn.WaitForNotification(waiting)
		timedOut := waiting.Err() != nil && ctx.Err() == nil
		cancel()
		if err != nil && !timedOut {
			return err
		}

		if timedOut {
			if err := db.ping(ctx, conn); err != nil {
				return err
			}
		}
	}
}

func (db *DB) ping(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, db.timing.PingTimeout)
	defer cancel()

	return conn.Ping(ctx)
}
