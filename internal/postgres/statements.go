package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
)

// The functions of this file run statements within the timeout of Bounded. They
// come in two groups:
//
//   - Exec, ExecByIndex, WriteBatch, WriteRow and WriteRows use Write, so the
//     service can rely on their changes.
//   - All others use the pool. They are for reads, and for changes that nothing
//     depends on.

// Wrap adds to an error what was being done. It returns nil if err is nil.
func Wrap(err error, doing string, args ...any) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", fmt.Sprintf(doing, args...), err)
}

// Exec calls Write with one statement, and returns the number of rows that it
// affected.
func (db *DB) Exec(ctx context.Context, sql string, args ...any) (int64, error) {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	var tag pgconn.CommandTag
	err := db.Write(ctx, func(conn sessions.Conn) (err error) {
		tag, err = conn.Exec(ctx, sql, args...)
		return err
	})
	if err != nil {
		return 0, err
	}

	return tag.RowsAffected(), nil
}

// ExecByIndex is Exec with IndexPlans.
func (db *DB) ExecByIndex(ctx context.Context, sql string, args ...any) (n int64, err error) {
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN`)
	batch.Queue(IndexPlans)
	batch.Queue(sql, args...).Exec(func(tag pgconn.CommandTag) error {
		n = tag.RowsAffected()
		return nil
	})
	batch.Queue(`COMMIT`)

	if err := db.WriteBatch(ctx, batch); err != nil {
		return 0, err
	}

	return n, nil
}

// WriteBatch calls Write with a batch of statements.
func (db *DB) WriteBatch(ctx context.Context, batch *pgx.Batch) error {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	return db.Write(ctx, func(conn sessions.Conn) error { return conn.SendBatch(ctx, batch).Close() })
}

// WriteRow calls Write with a statement that returns one row, and scans its
// only column into dest.
func (db *DB) WriteRow(ctx context.Context, dest any, sql string, args ...any) error {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	return db.Write(ctx, func(conn sessions.Conn) error { return conn.QueryRow(ctx, sql, args...).Scan(dest) })
}

// WriteRows calls Write with a statement that returns rows. After an error it
// returns none, because they are not confirmed.
func WriteRows[T any](
	ctx context.Context, db *DB, scan pgx.RowToFunc[T], sql string, args ...any,
) (all []T, err error) {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	err = db.Write(ctx, func(conn sessions.Conn) error {
		rows, err := conn.Query(ctx, sql, args...)
		if err == nil {
			all, err = pgx.CollectRows(rows, scan)
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	return all, nil
}

// Value returns the only column of a query's first row, or pgx.ErrNoRows.
func Value[T any](ctx context.Context, db *DB, sql string, args ...any) (value T, err error) {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	err = db.pool.QueryRow(ctx, sql, args...).Scan(&value)
	return value, err
}

// Collect returns the rows of a query.
func Collect[T any](ctx context.Context, db *DB, scan pgx.RowToFunc[T], sql string, args ...any) ([]T, error) {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	rows, err := db.pool.Query(ctx, sql, args...)
	if err != nil {
		return nil, err
	}

	return pgx.CollectRows(rows, scan)
}

// CollectFixed is Collect with FixedPlans.
func CollectFixed[T any](
	ctx context.Context, db *DB, scan pgx.RowToFunc[T], sql string, args ...any,
) (all []T, err error) {
	batch := &pgx.Batch{}
	batch.Queue(FixedPlans)
	batch.Queue(sql, args...).Query(func(rows pgx.Rows) (err error) {
		all, err = pgx.CollectRows(rows, scan)
		return err
	})

	if err := db.BatchUnconfirmed(ctx, batch); err != nil {
		return nil, err
	}

	return all, nil
}

// CollectLong is Collect within LongTimeout.
func CollectLong[T any](
	ctx context.Context, db *DB, scan pgx.RowToFunc[T], sql string, args ...any,
) (all []T, err error) {
	ctx, cancel := context.WithTimeout(ctx, LongTimeout)
	defer cancel()

	batch := &pgx.Batch{}
	batch.Queue(AllowLong)
	batch.Queue(sql, args...).Query(func(rows pgx.Rows) (err error) {
		all, err = pgx.CollectRows(rows, scan)
		return err
	})

	err = db.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		return sessions.Own(conn.Conn()).SendBatch(ctx, batch).Close()
	})
	return all, err
}

// CollectMap returns the rows of a query by the keys that scan gives them.
func CollectMap[V any](
	ctx context.Context, db *DB, scan func(pgx.Row) (string, V, error), sql string, args ...any,
) (map[string]V, error) {
	all := make(map[string]V)
	_, err := Collect(ctx, db, func(row pgx.CollectableRow) (struct{}, error) {
		key, value, err := scan(row)
		all[key] = value
		return struct{}{}, err
	}, sql, args...)
	if err != nil {
		return nil, err
	}

	return all, nil
}

// ExecUnconfirmed is Exec without Write.
func (db *DB) ExecUnconfirmed(ctx context.Context, sql string, args ...any) (int64, error) {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	tag, err := db.pool.Exec(ctx, sql, args...)
	if err != nil {
		return 0, err
	}

	return tag.RowsAffected(), nil
}

// BatchUnconfirmed is WriteBatch without Write.
func (db *DB) BatchUnconfirmed(ctx context.Context, batch *pgx.Batch) error {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	return db.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		return sessions.Own(conn.Conn()).SendBatch(ctx, batch).Close()
	})
}

// ByIndex calls do in a transaction with IndexPlans. It does not use Write.
func (db *DB) ByIndex(ctx context.Context, do func(context.Context, pgx.Tx) error) error {
	ctx, cancel := db.Bounded(ctx)
	defer cancel()

	return pgx.BeginFunc(ctx, db.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, IndexPlans); err != nil {
			return err
		}
		return do(ctx, tx)
	})
}
