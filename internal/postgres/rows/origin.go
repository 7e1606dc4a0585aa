package rows

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

var selectOrigin = statements.Get("selectOrigin")

// Origin returns what a transaction's row says about its kind; see txn.Origins.
func (s *Table) Origin(ctx context.Context, id string) (txn.Origin, error) {
	found, err := postgres.CollectFixed(ctx, s.db, pgx.RowToStructByPos[txn.Origin], selectOrigin, stmt.Args{"id": id})
	switch {
	case err != nil:
		return txn.Origin{}, fmt.Errorf("reading the origin of transaction %s: %w", id, err)
	case len(found) == 0:
		return txn.Origin{}, nil
	default:
		return found[0], nil
	}
}
