// Package history stores the unusual events of transactions: check-backs,
// failed deliveries, and actions of operators. An event that belongs to a
// change of the row is written by the same statement.
// Events at brokers are written later, in batches, by a Log, so that they delay
// nothing.
//
// A transaction keeps its newest 100 events. The trigger trim_history deletes
// older ones.
package history

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/writebehind"
)

const (
	// maxBufferedEvents bounds the events in memory while the database does not
	// answer. Further ones are lost.
	maxBufferedEvents = 10_000
	// gatherTime is how long an event waits for others, to share their statement.
	gatherTime = 100 * time.Millisecond
)

// Log writes and reads events. It writes many in one statement. It is safe for
// concurrent use.
type Log struct {
	db     *postgres.DB
	log    *slog.Logger
	count  atomic.Uint64
	buffer *writebehind.Buffer[uint64, bufferedEvent] // by count, so that events are written in order
}

type bufferedEvent struct {
	id    string
	event txn.Event
}

// New returns the log of a database.
func New(db *postgres.DB, log *slog.Logger) *Log {
	l := &Log{db: db, log: log}
	l.buffer = writebehind.New(writebehind.Options{Limit: maxBufferedEvents, Gather: gatherTime}, l.write)
	return l
}

// AddEvent adds an event of the transaction with the present time. It returns at
// once, and the event is written soon. If the process dies before that, the
// event is lost.
func (l *Log) AddEvent(id string, e txn.Event) {
	e.At = time.Now()
	l.buffer.Put(l.count.Add(1), bufferedEvent{id, e}, false)
}

// Write writes events in batches until ctx is done, and then writes the rest.
func (l *Log) Write(ctx context.Context) {
	err := l.buffer.Run(ctx, func(err error) {
		l.log.DebugContext(ctx, "failed to write the history of transactions; retrying", "error", err)
	})
	if err != nil {
		l.log.WarnContext(ctx, "failed to write the history of transactions at shutdown; some events are lost",
			"error", err)
	}
}

// FlushEvents returns when the table has all events that were recorded before the call.
func (l *Log) FlushEvents(ctx context.Context) error { return l.buffer.Flush(ctx) }

// insertEvents inserts a batch of events. It skips events of transactions without a
// row, because nothing would ever delete such events. The lock on the row keeps
// retention from deleting the row meanwhile.
var insertEvents = stmt.New(`INSERT INTO txsvc.history (transaction_id, at, event, by, detail)
	SELECT t.id, e.at, e.event, nullif(e.by, ''), nullif(e.detail, '')
	FROM unnest(@ids::text[], @times::timestamptz[], @events::text[], @by::text[], @details::text[])
		WITH ORDINALITY AS e (id, at, event, by, detail, position),
		LATERAL (SELECT id FROM txsvc.transactions WHERE id = e.id FOR KEY SHARE) AS t
	ORDER BY e.position`)

func (l *Log) write(ctx context.Context, _ []uint64, buffered []bufferedEvent) error {
	var ids, events, by, details []string
	var at []time.Time
	for _, n := range buffered {
		ids = append(ids, n.id)
		at = append(at, n.event.At)
		events = append(events, string(n.event.Kind))
		by = append(by, n.event.By)
		details = append(details, n.event.Detail)
	}

	batch := &pgx.Batch{}
	batch.Queue(`BEGIN`)
	batch.Queue(`SET LOCAL synchronous_commit TO off`)
	batch.Queue(postgres.IndexPlans)
	batch.Queue(insertEvents, stmt.Args{"ids": ids, "times": at, "events": events, "by": by, "details": details})
	batch.Queue(`COMMIT`)

	return postgres.Wrap(l.db.BatchUnconfirmed(ctx, batch), "writing the history of transactions")
}

var selectNewest = stmt.New(`SELECT at, event, coalesce(by, ''), coalesce(detail, '')
	FROM (SELECT n, at, event, by, detail FROM txsvc.history
		WHERE transaction_id = @id AND {index_scan_only} ORDER BY n DESC LIMIT 100) AS h
	ORDER BY at, n`)

// History returns the newest events of a transaction; see txn.RecordStore.
func (l *Log) History(ctx context.Context, id string) ([]txn.Event, error) {
	events, err := postgres.Collect(ctx, l.db, func(row pgx.CollectableRow) (e txn.Event, err error) {
		err = row.Scan(&e.At, &e.Kind, &e.By, &e.Detail)
		return e, err
	}, selectNewest, stmt.Args{"id": id})
	return events, postgres.Wrap(err, "reading the history of transaction %s", id)
}
