package published

import (
	"cmp"
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
)

// readRequest says which messages to read.
type readRequest struct {
	topics []string
	limit  int // messages of each topic
}

// front has the first messages of an available topic.
type front struct {
	topic    string
	token    string // while it stays the same, no other process has sent the messages
	after    int64  // the messages before this sequence number wait for a queue
	messages []txn.Publication
	sizes    []int // of each message, until trim has run
	bytes    int   // of all messages, after trim has run
	more     bool  // the topic may have further messages
	leased   bool  // txsvc.sending names the messages
}

// trim keeps the first messages that fit into the given bytes. The only topic of
// a batch keeps its first message in any case.
func (f *front) trim(bytes int, alone bool) {
	for i, size := range f.sizes {
		fits := f.bytes+size <= bytes || i == 0 && alone
		if !fits {
			clear(f.messages[i:])
			f.messages = f.messages[:i]
			f.more = true
			break
		}
		f.bytes += size
	}

	f.sizes = nil
}

// read begins a transaction, and returns the fronts of the available topics.
// Together they have at most txn.PublishedBytes. Small messages need only one
// round trip.
func (m *Messages) read(ctx context.Context, conn sessions.Conn, w readRequest) ([]*front, error) {
	share := txn.PublishedBytes / len(w.topics)

	fronts, err := m.readFronts(ctx, conn, w, share/w.limit)
	if err != nil {
		return nil, err
	}

	for _, f := range fronts {
		f.trim(share, len(w.topics) == 1)
	}

	return fronts, readLarge(ctx, conn, fronts)
}

// readFronts begins a transaction, and reads the fronts of the available topics.
// Only messages of up to smallSize bytes come with their content.
func (m *Messages) readFronts(ctx context.Context, conn sessions.Conn, w readRequest, smallSize int) ([]*front, error) {
	fronts := make([]*front, len(w.topics))
	afters := make([]int64, len(w.topics))
	for i, topic := range w.topics {
		afters[i] = m.unrouted.after(topic)
		fronts[i] = &front{topic: topic, after: afters[i]}
	}

	floors := m.db.Floors()
	tokens := make(map[string]string)

	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	batch.Queue(postgres.FixedPlans)
	batch.Queue(selectSenders, stmt.Args{"topics": w.topics}).
		Query(func(found pgx.Rows) error { return scanTokens(found, tokens) })
	batch.Queue(selectFront, stmt.Args{
		"topics":     w.topics,
		"afters":     afters,
		"limit":      w.limit,
		"small_size": smallSize,

		"floors":       floors.OfTopics(w.topics),
		"origin":       floors.Origin,
		"topic_floors": floors.Rows.TopicsJSON(),
		"key_floors":   floors.Rows.KeysJSON(),
		"revision":     floors.Rows.Revision,
	}).Query(func(found pgx.Rows) error { return scanFronts(found, fronts, w.limit) })
	if err := conn.SendBatch(ctx, batch).Close(); err != nil {
		return nil, err
	}

	var available []*front
	for _, f := range fronts {
		if token, ok := tokens[f.topic]; ok {
			f.token = token
			f.more = len(f.messages) == w.limit
			available = append(available, f)
		}
	}

	return available, nil
}

// scanTokens reads the rows of selectSenders into the map.
func scanTokens(found pgx.Rows, tokens map[string]string) error {
	var topic, token string
	_, err := pgx.ForEachRow(found, []any{&topic, &token}, func() error {
		tokens[topic] = token
		return nil
	})
	return err
}

// smallBatchSize is the size of a batch above which the batch is expected to be full.
const smallBatchSize = 256

// scanFronts adds the rows of selectFront to their fronts.
func scanFronts(found pgx.Rows, fronts []*front, limit int) error {
	p := txn.Publication{Message: txn.Message{Kind: txn.PublishKind}}
	var position, size int
	var c content
	m := &p.Message
	columns := append([]any{
		&position, &p.Seq, &m.UniqKey, &m.TxID, &m.ShardKey, &p.CreatedAt, &p.Ordered, &p.Behind,
		&p.Waits, &size,
	}, c.columns()...)

	_, err := pgx.ForEachRow(found, columns, func() error {
		f := fronts[position-1]
		m.Topic = f.topic
		m.TxID = cmp.Or(m.TxID, m.UniqKey)

		if len(f.messages) == smallBatchSize {
			f.messages = slices.Grow(f.messages, limit-smallBatchSize)
		}
		f.messages = append(f.messages, p)
		f.sizes = append(f.sizes, size)

		return c.moveTo(&f.messages[len(f.messages)-1])
	})
	return err
}
