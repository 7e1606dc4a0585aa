package rows

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

var (
	countPending  = statements.Get("countPending")
	selectOverdue = statements.Get("selectOverdue")
)

// Pending counts the committed rows whose messages are not known to be visible.
// A large backlog of published messages is estimated.
func (s *Table) Pending(ctx context.Context) (txn.Pending, error) {
	var p txn.Pending
	var oldest, late float64
	floors := &s.db.Floors().Rows
	scans := s.db.Floors().ScansFromFront()

	err := s.db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, postgres.NoSorts); err != nil {
			return err
		}

		err := tx.QueryRow(ctx, selectOverdue, stmt.Args{"floors": floors.ScheduledJSON(), "scans": scans}).Scan(&late)
		if err != nil {
			return err
		}

		return tx.QueryRow(ctx, countPending, stmt.Args{
			"topic_floors": floors.TopicsJSON(),
			"lease_floor":  floors.OfLeases(),
			"scans":        scans,
		}).Scan(&p.Count, &p.Parked, &oldest)
	})

	p.Oldest = time.Duration(oldest * float64(time.Second))
	p.Overdue = time.Duration(late * float64(time.Second))
	return p, postgres.Wrap(err, "counting pending deliveries")
}
