package main

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"time"
)

// Barrier decides each transaction once, in the participant's own database: its table holds one row for each id, which the local
// transaction writes with what it changes, or a check writes because there will be no such change. The second one finds
// the row. It is safe for concurrent use, over any number of processes.
type Barrier struct {
	DB *sql.DB
	// Grace is how long after it was prepared a transaction is left undecided for which nothing is in the database: it may be
	// about to begin.
	Grace time.Duration
	// Numbered says that parameters are $1 and $2, as PostgreSQL has them, and not ?, as MariaDB and MySQL do.
	Numbered bool
}

// ErrRolledBack says that the transaction was rolled back before it was committed here.
var ErrRolledBack = errors.New("the transaction was rolled back meanwhile")

// The outcomes, which are also the answers to a check.
const (
	committed  = "committed"
	rolledBack = "rolled_back"
	unknown    = "unknown"
)

// Commit runs the work in a local transaction that takes the id. ErrRolledBack, or any error of work, says that nothing was
// changed; an error of COMMIT itself leaves that open, and a check finds out.
func (b *Barrier) Commit(ctx context.Context, id string, work func(tx *sql.Tx) error) error {
	tx, err := b.DB.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // without effect after Commit
	// First, so that a check waits for this transaction instead of deciding against it.
	taken, err := b.take(ctx, tx, id, committed)
	if err != nil {
		return err
	}
	if !taken {
		outcome, err := b.outcome(ctx, tx, id)
		if err == nil && outcome == rolledBack {
			return ErrRolledBack
		}
		return err // committed before: the request was repeated
	}
	if err := work(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// Check says what became of a transaction. One that has left no trace, and has had its time, is decided now: it can never be
// committed here any more.
func (b *Barrier) Check(ctx context.Context, id string, preparedAt time.Time) (string, error) {
	outcome, err := b.outcome(ctx, b.DB, id)
	if err != nil || outcome != unknown {
		return outcome, err
	}
	if time.Since(preparedAt) < b.Grace {
		return unknown, nil
	}
	return b.RollBack(ctx, id)
}

// RollBack sees to it that the transaction is never committed here, and returns its outcome: another one may have committed it
// before. Without it, a repeated request could still commit what was told to be rolled back.
func (b *Barrier) RollBack(ctx context.Context, id string) (outcome string, err error) {
	// A local transaction that is under way holds the key: this waits for its end, or for the end of the context.
	taken, err := b.take(ctx, b.DB, id, rolledBack)
	if err != nil {
		return unknown, err
	}
	if taken {
		return rolledBack, nil
	}
	return b.outcome(ctx, b.DB, id)
}

type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// take writes the id's row, unless there is one.
func (b *Barrier) take(ctx context.Context, q querier, id, outcome string) (bool, error) {
	query := b.sql(`insert into txsvc_barrier (tx_id, outcome) values (?, ?) on conflict do nothing`)
	if !b.Numbered {
		query = `insert ignore into txsvc_barrier (tx_id, outcome) values (?, ?)`
	}
	result, err := q.ExecContext(ctx, query, id, outcome)
	if err != nil {
		return false, err
	}
	n, err := result.RowsAffected()
	return n == 1, err
}

// outcome reads the id's row, also one that was committed after the transaction began. It is unknown without a row.
func (b *Barrier) outcome(ctx context.Context, q querier, id string) (outcome string, err error) {
	err = q.QueryRowContext(ctx, b.sql(`select outcome from txsvc_barrier where tx_id = ? for update`), id).Scan(&outcome)
	if errors.Is(err, sql.ErrNoRows) {
		return unknown, nil
	}
	return outcome, err
}

func (b *Barrier) sql(query string) string {
	if !b.Numbered {
		return query
	}
	query = strings.Replace(query, "?", "$1", 1)
	return strings.Replace(query, "?", "$2", 1)
}
