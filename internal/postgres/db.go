package postgres

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/budget"
)

// DB is the service's database. It is safe for concurrent use.
type DB struct {
	pool      *sessions.Pool
	timing    txn.Timing
	log       *slog.Logger
	confirmer *confirmer
	sizes     sync.Map // by statement; see Shrinking
	budget    budget.Time
	cancel    context.CancelFunc

	cannotListen  atomic.Bool
	floors        atomic.Pointer[Floors]
	preparedKinds sync.Map // a set; see PreparedFloor
}

// Open returns the database at the URL. It does not connect yet.
func Open(ctx context.Context, url string, timing txn.Timing, log *slog.Logger) (*DB, error) {
	pool, err := sessions.NewPool(ctx, url, timing, log)
	if err != nil {
		return nil, err
	}

	lifetime, cancel := context.WithCancel(context.Background())
	return &DB{
		pool:      pool,
		timing:    timing,
		log:       log,
		cancel:    cancel,
		confirmer: &confirmer{pool: pool, timing: timing, log: log, ctx: lifetime},
	}, nil
}

// Close closes all connections. All users of the database must have ended.
func (db *DB) Close() {
	db.cancel()
	db.confirmer.close()
	db.pool.Close()
}

// Pool returns the connections for reads, and for writes that nothing depends
// on: without Write, they are not confirmed.
func (db *DB) Pool() *sessions.Pool { return db.pool }

// Budget returns the time that this process may spend on searches and upkeep.
func (db *DB) Budget() *budget.Time { return &db.budget }

// Timing returns the durations that were given to Open.
func (db *DB) Timing() txn.Timing { return db.timing }

// Bounded returns ctx with the timeout for statements on the service's own
// tables, because a caller's context may have no deadline.
func (db *DB) Bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, db.timing.StatementTimeout)
}

// Write runs statements that begin and end their own transaction, and whose
// effect the service relies on. Without an error, they are done and confirmed
// by the standbys. If ctx ends, the wait for the standbys is cancelled. That
// does no harm, because the caller then does not rely on the effect, and others
// who read it ask for their own confirmation.
func (db *DB) Write(ctx context.Context, do func(conn sessions.Conn) error) error {
	// Wait for the standbys first, or each failed Write would leave unconfirmed
	// changes.
	if db.confirmer.doubted.Load() {
		if _, err := db.confirmer.await(ctx); err != nil {
			return err
		}
	}

	conn, err := db.pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()

	session := sessions.Of(conn.Conn())
	session.TakeUnconfirmed() // forget whether an earlier COMMIT of this session was unconfirmed
	err = do(sessions.Own(conn.Conn()))
	if err == nil && session.TakeUnconfirmed() {
		err = ErrUnconfirmed
	}

	switch {
	case errors.Is(err, ErrUnconfirmed):
		db.confirmer.recordUnconfirmedCommit()
	case err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
		db.confirmer.recordSlowWrite()
	}

	if err != nil {
		db.EndTransaction(context.WithoutCancel(ctx), conn.Conn())
	}

	return err
}

// EndTransaction rolls back a failed transaction. If that fails, it closes the
// connection, and then the server rolls back.
func (db *DB) EndTransaction(ctx context.Context, conn *pgx.Conn) {
	if conn.IsClosed() || conn.PgConn().TxStatus() == 'I' {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, db.timing.HangGrace)
	defer cancel()

	if _, err := conn.Exec(ctx, `ROLLBACK`); err != nil {
		_ = conn.Close(ctx)
	}
}
