package accepted

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

const findKnown = `SELECT topic, queues, java_queues, java_order FROM txsvc.known_queues WHERE topic = ANY ($1)`

// saveKnown locks the rows in the same order in all replicas. All replicas save the
// same queues, so only the first one writes.
var saveKnown = stmt.New(`INSERT INTO txsvc.known_queues AS k (topic, queues, java_queues, java_order)
	SELECT topic, @queues, @java_queues, @java_order FROM unnest(@topics::text[]) AS topic ORDER BY topic
	ON CONFLICT (topic) DO UPDATE
	SET queues = EXCLUDED.queues, java_queues = EXCLUDED.java_queues, java_order = EXCLUDED.java_order
	WHERE (k.queues, k.java_queues, k.java_order)
		IS DISTINCT FROM (EXCLUDED.queues, EXCLUDED.java_queues, EXCLUDED.java_order)`)

// KnownQueues returns the last known queues of the topics. A topic that no
// replica has seen is missing in the result.
func (s *Lists) KnownQueues(ctx context.Context, topics []string) (map[string]txn.KnownQueues, error) {
	lists, err := postgres.CollectMap(ctx, s.db, scanKnown, findKnown, topics)
	return lists, postgres.Wrap(err, "reading the last known queues")
}

// SaveKnownQueues replaces the last known queues of the topics.
func (s *Lists) SaveKnownQueues(ctx context.Context, topics []string, known txn.KnownQueues) error {
	_, err := s.db.Exec(ctx, saveKnown, stmt.Args{
		"topics":      topics,
		"queues":      formatQueues(known.Live),
		"java_queues": formatQueues(known.Java.Queues),
		"java_order":  known.Java.Order,
	})
	return postgres.Wrap(err, "saving the last known queues of %d topics", len(topics))
}

func scanKnown(row pgx.Row) (topic string, known txn.KnownQueues, err error) {
	var live, java []string
	if err := row.Scan(&topic, &live, &java, &known.Java.Order); err != nil {
		return "", known, err
	}

	known.Live, err = parseQueues(live)
	if err != nil {
		return "", known, err
	}

	known.Java.Queues, err = parseQueues(java)
	return topic, known, err
}
