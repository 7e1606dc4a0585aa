package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Size has the disk space of the service's tables, and how fast they get rows.
type Size struct {
	Bytes     int64 // with indexes
	Rows      int64 // of txsvc.transactions; an estimate
	PerSecond float64
}

// selectSize takes the rate from the last day, or from the newest 100,000 rows. A burst
// counts as at least a minute.
const selectSize = `WITH recent AS (
		SELECT created_at FROM txsvc.transactions WHERE created_at > now() - interval '1 day'
		ORDER BY created_at DESC LIMIT 100000)
	SELECT (SELECT sum(pg_total_relation_size(oid)) FROM pg_catalog.pg_class
			WHERE relnamespace = to_regnamespace('txsvc') AND relkind = 'r')::bigint,
		greatest(count(*), pg_stat_get_live_tuples('txsvc.transactions'::regclass),
			(SELECT reltuples FROM pg_catalog.pg_class WHERE oid = 'txsvc.transactions'::regclass)::bigint),
		(count(*) / greatest(extract(epoch FROM now() - min(created_at)), 60))::float8
	FROM recent`

// ReadSize measures the tables. It reads at most 100,000 rows.
func (db *DB) ReadSize(ctx context.Context) (s Size, err error) {
	err = db.ByIndex(ctx, func(ctx context.Context, tx pgx.Tx) error {
		return tx.QueryRow(ctx, selectSize).Scan(&s.Bytes, &s.Rows, &s.PerSecond)
	})
	return s, Wrap(err, "measuring the tables")
}
