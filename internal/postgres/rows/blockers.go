package rows

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
)

// blockers takes the topics, shard keys and ids of pending messages, their
// places in txsvc.published (see placeOf), and the floors of their lines. For each
// ordered one, it returns its number, from 1, and the first message of its line,
// if that is another one. A line continues over both tables.
const blockers = `SELECT r.n::int, coalesce(b.id, ''), coalesce(b.tenant, ''), coalesce(b.kind, ''),
		coalesce(b.broker, ''), coalesce(b.parked, false), left(coalesce(b.last_error, ''), 1000)
	FROM (SELECT r.*, coalesce(
			(SELECT t.line FROM txsvc.transactions t WHERE t.id = r.id AND t.ordered),
			(SELECT CASE WHEN p.ordered THEN p.n END FROM txsvc.published p
				WHERE p.topic = r.topic AND p.n = r.place)) AS line
		FROM unnest($1::text[], $2::text[], $3::text[], $4::bigint[], $5::bigint[])
			WITH ORDINALITY AS r (topic, shard_key, id, place, floor, n) OFFSET 0) AS r
	LEFT JOIN LATERAL (
		(SELECT t.line, t.id, t.tenant, t.kind, t.broker, t.lease_until = 'infinity' AS parked, t.last_error
			FROM txsvc.transactions t
		WHERE t.topic = r.topic AND t.shard_key = r.shard_key
			AND t.ordered AND t.delivery = 'pending' AND t.line > r.floor AND t.line < r.line
		ORDER BY t.line LIMIT 1)
		UNION ALL
		SELECT * FROM (
			SELECT p.n, coalesce(p.id, p.uniq_key), p.tenant, 'txsvc.publish' AS kind, '' AS broker, false, NULL
			FROM txsvc.published p
			WHERE p.topic = r.topic AND p.shard_key BETWEEN r.shard_key AND r.shard_key AND p.ordered AND p.n > r.floor
			ORDER BY p.shard_key, p.n LIMIT 1) AS p
		WHERE p.n < r.line
		ORDER BY line LIMIT 1) AS b ON true
	WHERE r.line IS NOT NULL`

// blockerQuery collects the arguments of the query blockers, and where its
// results belong.
type blockerQuery struct {
	topics, keys, ids []string
	places            []int64
	ordered           []*bool
	blockers          []*txn.Blocker
}

func (l *blockerQuery) add(topic, shardKey, id, uniqKey string, ordered *bool, blocker *txn.Blocker) {
	place, _ := placeOf(uniqKey)
	l.topics = append(l.topics, topic)
	l.keys = append(l.keys, shardKey)
	l.ids = append(l.ids, id)
	l.places = append(l.places, place)
	l.ordered = append(l.ordered, ordered)
	l.blockers = append(l.blockers, blocker)
}

// findBlockers sets the blockers of all pending messages of the transactions.
// It asks the database only if one of them may be in a line.
func (s *Table) findBlockers(ctx context.Context, all ...*txn.Transaction) error {
	var l blockerQuery
	for _, t := range all {
		// The row that reserves the id of a published message does not say
		// whether the message is ordered.
		mayBeOrdered := t.Ordered || t.Route.Queue.Broker == ""
		if t.Delivery == txn.DeliveryPending && !t.Parked && mayBeOrdered {
			l.add(t.Topic, t.ShardKey, t.ID, t.MessageID, &t.Ordered, &t.Blocker)
		}

		for i := range t.Further {
			if f := &t.Further[i]; f.Delivery == txn.DeliveryPending && !f.Parked {
				l.add(f.Topic, f.ShardKey, f.ID, f.MessageID, &f.Ordered, &f.Blocker)
			}
		}
	}

	if len(l.ids) == 0 {
		return nil
	}

	known := &s.db.Floors().Rows
	floors := make([]int64, len(l.ids))
	for i := range floors {
		floors[i] = known.OfLine(l.topics[i], l.keys[i])
	}

	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)
	batch.Queue(blockers, l.topics, l.keys, l.ids, l.places, floors).Query(func(found pgx.Rows) error {
		var n int
		var b txn.Blocker
		columns := []any{&n, &b.ID, &b.Tenant, &b.Kind, &b.Broker, &b.Parked, &b.Reason}
		_, err := pgx.ForEachRow(found, columns, func() error {
			*l.ordered[n-1] = true
			if !s.marks.lookup(b.ID).exists() {
				*l.blockers[n-1] = b
			}
			return nil
		})
		return err
	})

	return postgres.Wrap(s.db.BatchUnconfirmed(ctx, batch), "looking for earlier messages of the same shard key")
}
