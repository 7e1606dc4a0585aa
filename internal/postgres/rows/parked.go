package rows

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// ParkedLimit is the number at which CountParked stops counting.
	ParkedLimit = 1000
	// redeliverBatchSize is the number of rows in one statement of RedeliverMany,
	// which begins no statement after redeliverTimeout.
	redeliverBatchSize = 1000
	redeliverTimeout   = 20 * time.Second
)

var countParked = stmt.New(`SELECT count(*)
	FROM (SELECT FROM txsvc.transactions t WHERE {is_parked(t)} AND {in_due_index(t)} LIMIT @limit) AS t`)

// CountParked returns the number of parked messages, up to ParkedLimit. It
// reads only their rows.
func CountParked(ctx context.Context, db *postgres.DB) (n int, err error) {
	err = db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		return tx.QueryRow(ctx, countParked, stmt.Args{"limit": ParkedLimit}).Scan(&n)
	})
	return n, postgres.Wrap(err, "counting parked messages")
}

var redeliver = statements.Get("redeliver")

// Redeliver makes a parked row due, and returns it; see txn.Store. It does not
// change other rows, which are tried again anyway.
func (s *Table) Redeliver(ctx context.Context, id, by string) (*txn.Transaction, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	if _, err := s.db.Exec(ctx, redeliver, stmt.Args{"id": id, "by": by}); err != nil {
		return nil, fmt.Errorf("redelivering transaction %s: %w", id, err)
	}

	t, err := s.Find(ctx, id)
	// Retention has deleted the row since the caller read it, so the message
	// was delivered.
	if errors.Is(err, txn.ErrNotFound) {
		return nil, txn.Errorf(txn.CodeNotFound, "no transaction has this id")
	}
	return t, err
}

var redeliverMany = statements.Get("redeliverMany")

var oldestParked = statements.Get("oldestParked")

// parkedRow is a row of oldestParked or redeliverMany.
type parkedRow struct {
	id string
	at txn.Waiting
}

func scanParked(row pgx.CollectableRow) (p parkedRow, err error) {
	err = row.Scan(&p.id, &p.at.Topic, &p.at.Broker, &p.at.ShardKey, &p.at.Ordered)
	return p, err
}

// RedeliverMany makes the oldest parked rows due; see txn.RecordStore. It
// chooses the rows before it changes any, so it does not take a message twice
// that the broker refuses again meanwhile.
func (s *Table) RedeliverMany(
	ctx context.Context, r txn.Redelivery,
) (done txn.Redelivered, waiting []txn.Waiting, err error) {
	found, err := s.oldestParked(ctx, r.Filter, r.Limit+1)
	if err != nil {
		return txn.Redelivered{}, nil, err
	}
	done.More = len(found) > r.Limit

	targets := make(map[txn.Waiting]bool)
	until := time.Now().Add(redeliverTimeout)
	for part := range slices.Chunk(found[:min(len(found), r.Limit)], redeliverBatchSize) {
		if time.Now().After(until) {
			done.More = true
			break
		}

		if !r.DryRun {
			if part, err = s.makeDue(ctx, part, r); err != nil {
				return txn.Redelivered{}, nil, err
			}
		}

		for _, p := range part {
			done.IDs = append(done.IDs, p.id)
			targets[p.at] = true
		}
	}

	return done, slices.Collect(maps.Keys(targets)), nil
}

func (s *Table) oldestParked(ctx context.Context, f txn.Filter, limit int) (found []parkedRow, err error) {
	args := filterArgs(f)
	args["limit"] = limit

	err = s.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		rows, err := tx.Query(ctx, oldestParked, args.UsedBy(oldestParked))
		if err == nil {
			found, err = pgx.CollectRows(rows, scanParked)
		}
		return err
	})

	return found, postgres.Wrap(err, "looking for parked messages")
}

// makeDue returns the rows that it has changed. It skips locked rows, because
// somebody else is making them due.
func (s *Table) makeDue(ctx context.Context, parked []parkedRow, r txn.Redelivery) ([]parkedRow, error) {
	ids := make([]string, len(parked))
	for i, p := range parked {
		ids[i] = p.id
	}

	due, err := postgres.WriteRows(ctx, s.db, scanParked, redeliverMany, postgres.Planned,
		stmt.Args{"ids": ids, "by": r.By, "reason": r.Reason})
	return due, postgres.Wrap(err, "redelivering parked messages")
}
