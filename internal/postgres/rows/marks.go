package rows

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/producers"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	markBatch = 1000    // marks per statement
	markLimit = 100_000 // marks in memory; further ones are dropped, and the resolver checks their messages again
)

// Marks writes delivered marks into rows whose messages are visible, many in one statement. If a mark is lost, the service
// has to look in the broker's index again. That is cheap, so a mark neither delays an answer nor waits for the disk. Marks
// is safe for concurrent use.
type Marks struct {
	db      *postgres.DB
	tracked *producers.Tracker
	log     *slog.Logger
	wake    chan struct{}
	hurry   chan struct{} // like wake, for the mark of an ordered row, which later rows of its line may wait for
	retains []string      // kinds whose rows keep their bodies

	writing sync.Mutex // one flush at a time; the next one takes the marks that arrive meanwhile
	mu      sync.Mutex
	marks   map[string]time.Time
}

// NewMarks returns Marks. Nothing is written until Write runs. A mark removes the body from its row, except for the kinds
// in retains.
func NewMarks(db *postgres.DB, tracked *producers.Tracker, retains []string, log *slog.Logger) *Marks {
	return &Marks{
		db: db, tracked: tracked, log: log, wake: make(chan struct{}, 1), hurry: make(chan struct{}, 1),
		retains: append([]string{}, retains...), marks: make(map[string]time.Time),
	}
}

// MarkDelivered notes that the message is visible; see txn.Store.
func (m *Marks) MarkDelivered(id string, at time.Time, ordered bool) {
	if m.tracked.Delivered(id, at, m.db.Timing().Lease()) {
		return
	}
	m.mu.Lock()
	if len(m.marks) < markLimit {
		m.marks[id] = Stamp(at)
	}
	m.mu.Unlock()
	if ordered {
		pause.Wake(m.hurry)
	}
	pause.Wake(m.wake)
}

// FlushMarks returns when the table has all marks that were made before the call.
func (m *Marks) FlushMarks(ctx context.Context) error {
	m.writing.Lock()
	defer m.writing.Unlock()
	m.mu.Lock()
	marks := maps.Clone(m.marks)
	m.mu.Unlock()
	ids := slices.Sorted(maps.Keys(marks)) // sorted, so that replicas lock rows in the same order
	for chunk := range slices.Chunk(ids, markBatch) {
		if err := m.write(ctx, chunk, marks); err != nil {
			return err
		}
		m.forget(chunk)
	}
	return nil
}

// Write writes the marks in batches until ctx is done, and then writes the rest.
func (m *Marks) Write(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			final, cancel := context.WithTimeout(context.WithoutCancel(ctx), markFinish)
			defer cancel()
			if err := m.FlushMarks(final); err != nil {
				m.log.WarnContext(ctx, "marking messages delivered at the end; the resolver will find them visible", "error", err)
			}
			return
		case <-m.wake:
		}
		m.gather(ctx)
		if err := m.FlushMarks(ctx); err != nil && ctx.Err() == nil {
			m.log.WarnContext(ctx, "marking messages delivered; it is tried again", "error", err)
			pause.For(ctx, markRetry)
			pause.Wake(m.wake)
		}
	}
}

// gather waits for more marks to join the batch: for markEvery, or for markSoon once an ordered row is marked.
func (m *Marks) gather(ctx context.Context) {
	timer := time.NewTimer(markEvery)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-m.hurry:
		pause.For(ctx, markSoon)
	}
}

// markSettings lets marks commit without waiting for the disk. It also keeps PostgreSQL from reusing a plan that was made
// while the table was small, and that reads the whole table.
const markSettings = `SELECT set_config('synchronous_commit', 'off', true), set_config('plan_cache_mode', 'force_custom_plan', true),
	set_config('enable_seqscan', 'off', true)`

// markDelivered takes ids, times, and the kinds whose rows keep their bodies. No index matches its condition on
// delivery, so PostgreSQL finds the rows by their ids. Otherwise it might choose the index on pending rows, and read a
// whole backlog for each statement, if the backlog is newer than the statistics.
const markDelivered = `UPDATE txsvc.transactions t
	SET delivery = 'delivered', delivered_at = m.at, body = CASE WHEN t.kind = ANY ($3) THEN t.body END, lease_until = NULL, last_error = NULL
	FROM unnest($1::text[], $2::timestamptz[]) AS m (id, at)
	WHERE t.id = m.id AND t.delivery || '' = 'pending'`

func (m *Marks) write(ctx context.Context, ids []string, marks map[string]time.Time) error {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	at := make([]time.Time, len(ids))
	for i, id := range ids {
		at[i] = marks[id]
	}
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN`)
	batch.Queue(markSettings)
	batch.Queue(markDelivered, ids, at, m.retains)
	batch.Queue(`COMMIT`)
	return m.db.Pool().SendBatch(ctx, batch).Close()
}

func (m *Marks) forget(ids []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		delete(m.marks, id)
	}
}

// mark is the time when a message was confirmed to be visible; the zero value means no mark.
type mark struct{ at time.Time }

// of returns the mark that this process has in memory for an id. A mark leaves the memory once it is in the database.
func (m *Marks) of(id string) mark {
	if at := m.tracked.VisibleAt(id); !at.IsZero() {
		return mark{at}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return mark{m.marks[id]}
}

// all returns all marks that are not known to be in their rows, by id.
func (m *Marks) all() map[string]time.Time {
	m.mu.Lock()
	marks := maps.Clone(m.marks)
	m.mu.Unlock()
	maps.Copy(marks, m.tracked.AllVisible())
	return marks
}

func (k mark) is() bool { return !k.at.IsZero() }

// overlay adds to t the delivery that this process knows of, because the row may not have it yet.
func (k mark) overlay(t *txn.Transaction) {
	if k.is() && t.Delivery == txn.DeliveryPending {
		t.Delivery, t.DeliveredAt = txn.DeliveryDelivered, k.at
	}
}
