package rows

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

var blockers = statements.Get("blockers")

// blockerQuery collects the arguments of the query blockers, and where its
// results belong.
type blockerQuery struct {
	topics, keys, ids []string
	seqs              []int64
	ordered           []*bool
	blockers          []**txn.Blocker
}

func (l *blockerQuery) add(topic, shardKey, id, uniqKey string, ordered *bool, blocker **txn.Blocker) {
	seq, _ := seqOf(uniqKey)
	l.topics = append(l.topics, topic)
	l.keys = append(l.keys, shardKey)
	l.ids = append(l.ids, id)
	l.seqs = append(l.seqs, seq)
	l.ordered = append(l.ordered, ordered)
	l.blockers = append(l.blockers, blocker)
}

// findBlockers sets the blockers of all pending messages of the transactions.
// It asks the database only if one of them may be ordered.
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
		floors[i] = known.OfKey(l.topics[i], l.keys[i])
	}

	args := stmt.Args{"topics": l.topics, "shard_keys": l.keys, "ids": l.ids, "seqs": l.seqs, "floors": floors}

	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)
	batch.Queue(blockers, args).Query(func(found pgx.Rows) error {
		var n int
		var b txn.Blocker
		columns := []any{&n, &b.ID, &b.Tenant, &b.Kind, &b.Broker, &b.Parked, &b.Reason}
		_, err := pgx.ForEachRow(found, columns, func() error {
			*l.ordered[n-1] = true
			if b.ID != "" && !s.marks.lookup(b.ID).exists() { // the first message of a key has none
				*l.blockers[n-1] = new(b)
			}
			return nil
		})
		return err
	})

	return postgres.Wrap(s.db.BatchUnconfirmed(ctx, batch), "looking for earlier messages of the same shard key")
}
