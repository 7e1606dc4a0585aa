// Package history stores the unusual events of transactions: check-backs, failed deliveries, and actions of operators. An
// event that belongs to a change of the row is written by the same statement, in a part named "noted". Events at brokers are
// written later, in batches, by a Log, so that they delay nothing.
//
// A transaction keeps its newest 100 events: each statement that adds events deletes older ones, in a part named "trimmed". A batch
// may leave a few more, which the next write for that transaction deletes.
package history

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// noteLimit bounds the events in memory while the database does not answer. Further ones are lost.
	noteLimit = 10_000
	noteBatch = 1000 // events per statement
	// noteEvery is how long an event waits for others, to share their statement.
	noteEvery  = 100 * time.Millisecond
	noteRetry  = 500 * time.Millisecond
	noteFinish = 5 * time.Second // bounds the last write when the process stops
)

// Log writes and reads events. It writes many in one statement. It is safe for concurrent use.
type Log struct {
	db   *postgres.DB
	log  *slog.Logger
	wake chan struct{}

	writing sync.Mutex // one writer at a time
	mu      sync.Mutex
	notes   []noted
}

type noted struct {
	id    string
	event txn.Event
}

// New returns the log of a database.
func New(db *postgres.DB, log *slog.Logger) *Log {
	return &Log{db: db, log: log, wake: make(chan struct{}, 1)}
}

// Note adds an event of the transaction with the present time. It returns at once, and the event is written soon. If the
// process dies before that, the event is lost.
func (l *Log) Note(id string, e txn.Event) {
	e.At = time.Now()
	l.mu.Lock()
	if len(l.notes) < noteLimit {
		l.notes = append(l.notes, noted{id, e})
	}
	l.mu.Unlock()
	pause.Wake(l.wake)
}

// Write writes events in batches until ctx is done, and then writes the rest.
func (l *Log) Write(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			final, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteFinish)
			defer cancel()
			if err := l.FlushNotes(final); err != nil {
				l.log.WarnContext(ctx, "writing the history of transactions at the end; some of it is lost", "error", err)
			}
			return
		case <-l.wake:
		}
		pause.For(ctx, noteEvery)
		if err := l.FlushNotes(ctx); err != nil && ctx.Err() == nil {
			l.log.DebugContext(ctx, "writing the history of transactions; it is tried again", "error", err)
			pause.For(ctx, noteRetry)
			pause.Wake(l.wake)
		}
	}
}

// FlushNotes returns when the table has all events that were noted before the call.
func (l *Log) FlushNotes(ctx context.Context) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	for {
		l.mu.Lock()
		batch := l.notes[:min(len(l.notes), noteBatch)]
		l.mu.Unlock()
		if len(batch) == 0 {
			return nil
		}
		if err := l.write(ctx, batch); err != nil {
			return fmt.Errorf("writing the history of transactions: %w", err)
		}
		l.mu.Lock()
		l.notes = l.notes[len(batch):]
		l.mu.Unlock()
	}
}

// note inserts a batch of events. It skips events of transactions without a row, because nothing would ever delete such
// events. The lock on the row keeps retention from deleting the row meanwhile.
const note = `WITH noted AS (
		INSERT INTO txsvc.history (transaction_id, at, event, by, detail)
		SELECT t.id, e.at, e.event, nullif(e.by, ''), nullif(e.detail, '')
		FROM unnest($1::text[], $2::timestamptz[], $3::text[], $4::text[], $5::text[]) WITH ORDINALITY AS e (id, at, event, by, detail, place),
			LATERAL (SELECT id FROM txsvc.transactions WHERE id = e.id FOR KEY SHARE) AS t
		ORDER BY e.place RETURNING transaction_id),
	trimmed AS (
		DELETE FROM txsvc.history h USING noted WHERE h.transaction_id = noted.transaction_id
			AND h.n <= (SELECT o.n FROM txsvc.history o WHERE o.transaction_id = noted.transaction_id ORDER BY o.n DESC OFFSET 99 LIMIT 1))
	SELECT`

func (l *Log) write(ctx context.Context, notes []noted) error {
	ctx, cancel := l.db.Bounded(ctx)
	defer cancel()
	var ids, events, by, details []string
	var at []time.Time
	for _, n := range notes {
		ids, at, events = append(ids, n.id), append(at, n.event.At), append(events, string(n.event.Kind))
		by, details = append(by, n.event.By), append(details, n.event.Detail)
	}
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN`)
	batch.Queue(`SELECT set_config('synchronous_commit', 'off', true), set_config('plan_cache_mode', 'force_custom_plan', true)`)
	batch.Queue(note, ids, at, events, by, details)
	batch.Queue(`COMMIT`)
	return l.db.Pool().SendBatch(ctx, batch).Close()
}

const newest = `SELECT at, event, coalesce(by, ''), coalesce(detail, '')
	FROM (SELECT n, at, event, by, detail FROM txsvc.history WHERE transaction_id = $1 ORDER BY n DESC LIMIT 100) AS h ORDER BY at, n`

// History returns the newest events of a transaction; see txn.RecordStore.
func (l *Log) History(ctx context.Context, id string) ([]txn.Event, error) {
	ctx, cancel := l.db.Bounded(ctx)
	defer cancel()
	rows, err := l.db.Pool().Query(ctx, newest, id)
	if err != nil {
		return nil, fmt.Errorf("reading the history of transaction %s: %w", id, err)
	}
	events, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (e txn.Event, err error) {
		err = row.Scan(&e.At, &e.Kind, &e.By, &e.Detail)
		return e, err
	})
	if err != nil {
		return nil, fmt.Errorf("reading the history of transaction %s: %w", id, err)
	}
	return events, nil
}
