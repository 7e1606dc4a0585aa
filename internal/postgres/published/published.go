// Package published stores the messages that were published in SQL, with
// txsvc.publish, until they are sent. They have their own small table, which is
// emptied in bulk, because claims and marks in the large table of transactions
// would cost more than the rest of a delivery.
//
// A process takes the first messages of a topic. Before it sends any, it notes
// which messages it sends to which queues, so that others know what may already
// be visible if it dies. Meanwhile no other process takes messages of this
// topic. So single messages need no leases, and no position in the table is
// stored, which a late COMMIT could fall behind. Several topics can share the
// transactions that begin and end a batch.
//
// The note is the topic's row in txsvc.sending. Statements ask for the row with
// the highest batch, so that they pass none of its dead versions.
package published

import (
	"context"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
)

// Messages are the published messages of a database. They are safe for
// concurrent use.
type Messages struct {
	db         *postgres.DB
	keptTopics []string
	// tokens has, by topic, the token in txsvc.sending under which this process
	// has last taken messages. Each TakePublished makes a new one, so that a
	// FinishPublished that arrives late cannot release the next batch.
	tokens  sync.Map
	waiters waiters
}

// New returns the published messages of the database. The rows of keptTopics
// keep their bodies for the retention.
func New(db *postgres.DB, keptTopics ...string) *Messages {
	return &Messages{db: db, keptTopics: keptTopics}
}

func (m *Messages) token(topic string) string {
	stored, _ := m.tokens.Load(topic)
	token, _ := stored.(string)
	return token
}

// selectWaiting looks for the last message of each topic. It stops at the topic's
// floor in $2, if the origin is still $3.
const selectWaiting = `SELECT name, newest.n FROM unnest($1::text[], $2::bigint[]) AS t (name, floor), LATERAL (
	SELECT n FROM txsvc.published WHERE topic = t.name
		AND n > CASE WHEN (SELECT concat(pg_postmaster_start_time(), pg_relation_filenode('txsvc.line')) = $3)
			THEN t.floor ELSE 0 END
	ORDER BY n DESC LIMIT 1) AS newest`

// WaitingTopics returns the topics that have messages to send.
func (m *Messages) WaitingTopics(ctx context.Context, topics []string) ([]string, error) {
	var names []string
	known := m.db.Floors()

	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)
	batch.Queue(selectWaiting, topics, known.OfTopics(topics), known.Origin).Query(func(found pgx.Rows) error {
		var topic string
		var newest int64
		_, err := pgx.ForEachRow(found, []any{&topic, &newest}, func() error {
			if m.waiters.hasWork(topic, newest) {
				names = append(names, topic)
			}
			return nil
		})
		return err
	})

	if err := m.db.BatchUnconfirmed(ctx, batch); err != nil {
		return nil, fmt.Errorf("looking for published messages: %w", err)
	}

	return names, nil
}
