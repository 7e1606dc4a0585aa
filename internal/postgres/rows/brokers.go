package rows

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
)

// maxBrokerSample limits the rows that PendingBrokers reads. No index has all
// pending rows by broker, and /readyz must not scan a whole backlog.
const maxBrokerSample = 10_000

const pendingBrokers = `SELECT ARRAY(SELECT DISTINCT broker FROM (
	SELECT broker FROM txsvc.pending_since($2)
	LIMIT $1) AS sample)`

// PendingBrokers returns the brokers for which committed messages wait. In a
// backlog of more than maxBrokerSample messages, it can miss some.
func PendingBrokers(ctx context.Context, db *postgres.DB) ([]string, error) {
	var brokers []string
	err := db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		return tx.QueryRow(ctx, pendingBrokers, maxBrokerSample, db.Floors().Rows.OfLeases()).Scan(&brokers)
	})

	return brokers, postgres.Wrap(err, "looking for the brokers of pending messages")
}
