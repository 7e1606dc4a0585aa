package sessions

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Pool is a pool that works with as many connections as it can get. If the
// server refuses another one, the methods in this file wait for a connection
// that the pool already has, whereas those of pgxpool would fail. They run
// statements as [Conn] does.
type Pool struct {
	*pgxpool.Pool
	size     int32
	filter   *filter
	limit    *limit
	standing *standing
	logins   *logins
}

// Capacity returns how many connections the pool can have: its size, or fewer if
// the server's limits are lower.
func (p *Pool) Capacity() int32 {
	if connLimit := p.limit.maxConns.Load(); connLimit > 0 {
		return min(p.size, max(1, connLimit-ConnsOutsidePool))
	}
	return p.size
}

// Limit returns the lowest limit on connections that the server had for the
// role at the last login, or 0 if that is not known.
func (p *Pool) Limit() int32 { return p.limit.maxConns.Load() }

// retryWhileFull repeats do while it fails for lack of a connection. It returns
// ErrFull when ctx ends, or when the pool has had no connection to wait for
// during emptyPoolTimeout.
func retryWhileFull[T any](ctx context.Context, p *Pool, do func() (T, error)) (T, error) {
	var lastConnAt time.Time
	for n := 0; ; n++ {
		value, err := do()
		if _, isLogin := errors.AsType[*pgconn.ConnectError](err); isLogin {
			p.logins.record(err)
		}
		if err == nil || !IsFull(err) {
			return value, err
		}

		stat := p.Stat()
		openConns := stat.AcquiredConns() + stat.IdleConns()
		if isTooManyConnections(err) {
			p.limit.refused(openConns, p.Reset)
		}

		if openConns > 0 || n == 0 {
			lastConnAt = time.Now()
		}
		if time.Since(lastConnAt) > emptyPoolTimeout || !pause.For(ctx, waitBackoff.After(n)) {
			return value, ErrFull
		}
	}
}

// Acquire returns a connection, which the caller has to release.
func (p *Pool) Acquire(ctx context.Context) (*pgxpool.Conn, error) {
	return retryWhileFull(ctx, p, func() (*pgxpool.Conn, error) { return p.Pool.Acquire(ctx) })
}

// AcquireFunc calls do with a connection.
func (p *Pool) AcquireFunc(ctx context.Context, do func(*pgxpool.Conn) error) error {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()

	return do(conn)
}

// Begin begins a transaction.
func (p *Pool) Begin(ctx context.Context) (pgx.Tx, error) {
	return p.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
}

// BeginTx begins a transaction with options.
func (p *Pool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	return retryWhileFull(ctx, p, func() (pgx.Tx, error) { return p.Pool.BeginTx(ctx, options) })
}

// Exec runs a statement.
func (p *Pool) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	defer conn.Release()

	return Own(conn.Conn()).Exec(ctx, sql, args...)
}

// Query runs a query. The caller has to close the rows.
func (p *Pool) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return nil, err
	}

	rows, err := Own(conn.Conn()).Query(ctx, sql, args...) //nolint:sqlclosecheck // the caller closes them
	return withCleanup(rows, err, func() error {
		conn.Release()
		return nil
	})
}

// QueryRow runs a query for one row. The caller has to scan it, because that
// releases the connection.
func (p *Pool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return scanFunc(func(...any) error { return err })
	}

	row := Own(conn.Conn()).QueryRow(ctx, sql, args...)
	return scanFunc(func(dest ...any) error {
		defer conn.Release()
		return row.Scan(dest...)
	})
}
