package leases

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/txn"
)

// claimResent skips an ordered row if an earlier row of its line is pending and
// is not part of this claim. "fronts" pairs the locked rows of each line with
// the rows that stand at their places.
const claimResent = `WITH locked AS MATERIALIZED (
		SELECT l.*, w.n FROM unnest((@ids::text[])[1:@limit::int]) WITH ORDINALITY AS w (id, n), LATERAL (
			SELECT id, lease_until, topic, shard_key, ordered, line,
				coalesce(octet_length(body), octet_length(result::text), 0) AS size
			FROM txsvc.transactions
			WHERE id = w.id AND delivery || '' = 'pending' AND broker = @broker AND lease_until <= now()
			LIMIT 1 FOR UPDATE SKIP LOCKED) AS l),
	placed AS (
		SELECT *, row_number() OVER earlier AS place, max(n) OVER earlier AS turn FROM locked
		WINDOW earlier AS (PARTITION BY ordered, topic, shard_key ORDER BY line, n)),
	fronts AS MATERIALIZED (
		SELECT unnest(ids) AS id, unnest(ARRAY(SELECT b.id FROM txsvc.transactions b
			WHERE b.topic = k.topic AND b.shard_key = k.shard_key AND b.ordered AND b.delivery = 'pending'
			ORDER BY b.line LIMIT cardinality(ids))) AS standing
		FROM (SELECT topic, shard_key, array_agg(id ORDER BY line) AS ids FROM locked
			WHERE ordered GROUP BY topic, shard_key) AS k),
	sized AS (
		SELECT id, lease_until, turn, place, sum(size) OVER (ORDER BY turn, place) - size AS before FROM placed
		WHERE NOT ordered OR id IN (SELECT id FROM fronts WHERE id = standing)),
	due AS MATERIALIZED (
		SELECT id, lease_until, row_number() OVER (ORDER BY turn, place) AS turn
		FROM sized WHERE before < @bytes)
	SELECT set_config('txsvc.due', json_object_agg(id, json_build_array(turn, lease_until))::text, true) IS NULL
	FROM due`

// ClaimResent leases rows that a repair has made pending. It returns them in the
// order of the ids, except where that would break the order of a line.
func (s *Claims) ClaimResent(ctx context.Context, broker string, ids []string) ([]txn.Claim, error) {
	return s.claim(ctx, claimResent, pgx.NamedArgs{
		"broker": broker,
		"ids":    ids,
		"limit":  len(ids),
		"bytes":  txn.ClaimBytes,
	})
}
