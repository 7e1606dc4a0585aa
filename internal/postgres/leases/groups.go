package leases

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
)

// selectHeads jumps from the head of one line to the next, so the lengths of the
// lines do not matter.
const selectHeads = `WITH RECURSIVE heads AS (
		(SELECT shard_key, lease_until, broker, decided_at FROM txsvc.transactions
		WHERE delivery = 'pending' AND ordered AND topic = @topic AND shard_key > @after
		ORDER BY shard_key, line LIMIT 1)
	UNION ALL
		SELECT next.shard_key, next.lease_until, next.broker, next.decided_at FROM heads AS h, LATERAL (
			SELECT shard_key, lease_until, broker, decided_at FROM txsvc.transactions
			WHERE delivery = 'pending' AND ordered AND topic = @topic AND shard_key > h.shard_key
			ORDER BY shard_key, line LIMIT 1) AS next
	)
	SELECT shard_key, (lease_until <= now() AND broker = ANY (@brokers)) IS TRUE,
		(decided_at < now() - @age::interval) IS TRUE
	FROM heads LIMIT @limit`

// LineHeads returns the heads of up to limit lines of the topic, ordered by shard
// key and starting after the given one.
func (s *Claims) LineHeads(
	ctx context.Context, topic, after string, brokers []string, limit int,
) ([]txn.LineHead, error) {
	heads, err := postgres.CollectFixed(ctx, s.db, pgx.RowToStructByPos[txn.LineHead], selectHeads, pgx.NamedArgs{
		"topic": topic, "after": after, "limit": limit, "brokers": brokers, "age": txn.BacklogAge,
	})

	return heads, postgres.Wrap(err, "looking for lines")
}

// selectGroups finds the brokers and topics of outbox rows, and the topics of lines.
// Like selectHeads, it jumps from one value to the next instead of reading all
// rows. Its last part looks for a row that claimDue could take.
const selectGroups = `WITH RECURSIVE pairs AS (
		(SELECT broker, topic FROM txsvc.transactions
			WHERE delivery = 'pending' AND outbox AND NOT ordered
			ORDER BY broker, topic LIMIT 1)
	UNION ALL
		SELECT next.broker, next.topic FROM pairs AS p, LATERAL (
			SELECT broker, topic FROM txsvc.transactions
			WHERE delivery = 'pending' AND outbox AND NOT ordered AND (broker, topic) > (p.broker, p.topic)
			ORDER BY broker, topic LIMIT 1) AS next
	), topics AS (
		(SELECT topic FROM txsvc.transactions WHERE delivery = 'pending' AND ordered ORDER BY topic LIMIT 1)
	UNION ALL
		SELECT next.topic FROM topics AS p, LATERAL (
			SELECT topic FROM txsvc.transactions
			WHERE delivery = 'pending' AND ordered AND topic > p.topic
			ORDER BY topic LIMIT 1) AS next
	)
	SELECT broker, topic FROM pairs UNION ALL SELECT '', topic FROM topics
	UNION ALL (SELECT '', '' FROM txsvc.transactions
		WHERE delivery = 'pending' AND NOT ordered AND NOT outbox AND lease_until <= now()
		ORDER BY lease_until LIMIT 1)`

// anyPending costs a fraction of groups, above all behind a pooler, where
// PostgreSQL plans each call.
const anyPending = `SELECT (
	SELECT true FROM txsvc.transactions WHERE delivery = 'pending' ORDER BY ordered, outbox, lease_until LIMIT 1
	) IS NOT NULL`

// selectIdle takes the length of a lease. A process that has stopped in order has no
// rows below its ceiling.
const selectIdle = `SELECT (
	SELECT true FROM txsvc.transactions WHERE delivery = 'pending' ORDER BY ordered, outbox, lease_until LIMIT 1
	) IS NULL
	AND NOT EXISTS (SELECT FROM txsvc.senders WHERE places IS NOT NULL)
	AND NOT EXISTS (SELECT FROM txsvc.producers
		WHERE visible_before < ceiling AND seen_at < now() - $1::interval / 2 AND seen_at > now() - $1::interval * 10)`

// Idle reports whether no row is pending, and no process may soon have to be
// taken over; see delivery.Store.
func (s *Claims) Idle(ctx context.Context) (bool, error) {
	isIdle, err := postgres.CollectFixed(ctx, s.db, pgx.RowTo[bool], selectIdle, s.db.Timing().Lease())
	return err == nil && isIdle[0], postgres.Wrap(err, "looking for pending rows and silent processes")
}

// Groups returns the groups that have pending rows: a topic for rows in lines,
// a broker and topic for other rows without a half message, and the zero group
// if any of the remaining rows is due.
func (s *Claims) Groups(ctx context.Context) ([]txn.Group, error) {
	hasPending, err := postgres.CollectFixed(ctx, s.db, pgx.RowTo[bool], anyPending)
	if err != nil || !hasPending[0] {
		return nil, postgres.Wrap(err, "looking for pending rows")
	}

	found, err := postgres.CollectFixed(ctx, s.db, pgx.RowToStructByPos[txn.Group], selectGroups)
	return found, postgres.Wrap(err, "looking for pending groups")
}
