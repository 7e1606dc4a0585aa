// Package published stores the messages that were published in SQL, with
// txsvc.publish, until they are sent. They have their own small table, which is
// emptied in bulk, because claims and marks in the large table of transactions
// would cost more than the rest of a delivery.
//
// A process takes the first messages of a topic. Before it sends any, it records
// which messages it sends to which queues, so that others know what may already
// be visible if it dies. Meanwhile no other process takes messages of this
// topic. So single messages need no leases, and no position in the table is
// stored, which a late COMMIT could fall behind. Several topics can share the
// transactions that begin and end a batch.
//
// This batch lease is the topic's row in txsvc.sending. docs/internals/storage.md lists
// the states of a message.
package published

import (
	"sync"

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
	tokens   sync.Map
	rank     rank
	unrouted unrouted
}

// New returns the published messages of the database. The rows of keptTopics
// keep their bodies for the retention.
func New(db *postgres.DB, keptTopics ...string) *Messages {
	return &Messages{db: db, keptTopics: keptTopics, unrouted: unrouted{budget: db.Budget()}}
}

func (m *Messages) token(topic string) string {
	stored, _ := m.tokens.Load(topic)
	token, _ := stored.(string)
	return token
}
