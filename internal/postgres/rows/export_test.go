package rows

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// WalkRows sets how many rows List may read for one page.
func (s *Table) WalkRows(n int) { s.walkRows = n }

// WalkFor sets how long List may search for one page.
func (s *Table) WalkFor(d time.Duration) { s.walkTimeout = d }

// Plan returns PostgreSQL's plan for a page of the list.
func (s *Table) Plan(ctx context.Context, f txn.Filter, limit int, after *txn.Position) (string, error) {
	text, args, err := s.pageQuery(ctx, f, limit, after)
	if err != nil {
		return "", err
	}
	return s.explain(ctx, text, args)
}

// PlanPending returns PostgreSQL's plan for the count of pending rows.
func (s *Table) PlanPending(ctx context.Context) (string, error) {
	return s.explain(ctx, countPending, stmt.Args{"topic_floors": "null", "lease_floor": time.Time{}, "scans": false})
}

func (s *Table) explain(ctx context.Context, text string, named stmt.Args) (string, error) {
	args, err := named.For(text)
	if err != nil {
		return "", err
	}

	rows, err := s.db.Pool().Query(ctx, "EXPLAIN "+text, append([]any{postgres.Planned}, args...)...)
	if err != nil {
		return "", err
	}
	lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
	return strings.Join(lines, "\n"), err
}
