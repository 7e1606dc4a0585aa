package rows

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/writebehind"
)

const (
	// Marks in memory; further ones are dropped, and the dispatcher checks their
	// messages again.
	maxBufferedMarks = 100_000
	// markGatherTime is how long a delivered mark waits for others, to share their
	// statement.
	markGatherTime = 20 * time.Millisecond
	// urgentGatherTime replaces markGatherTime for the mark of an ordered row,
	// if another replica may wait for it; see markPace.
	urgentGatherTime = 3 * time.Millisecond
)

// Marks writes delivered marks into rows whose messages are visible, many in
// one statement. If a mark is lost, the service has to look in the broker's
// index again. That is cheap, so a mark neither delays an answer nor waits for
// the disk. Marks is safe for concurrent use.
type Marks struct {
	db      *postgres.DB
	tracked *watermarks.Tracker
	log     *slog.Logger
	bodies  txn.Bodies
	buffer  *writebehind.Buffer[string, time.Time] // by id; its order makes all replicas lock rows in the same order
	pace    markPace
}

// NewMarks returns Marks. Nothing is written until Write runs.
func NewMarks(db *postgres.DB, tracked *watermarks.Tracker, bodies txn.Bodies, log *slog.Logger) *Marks {
	m := &Marks{db: db, tracked: tracked, log: log, bodies: bodies}
	m.buffer = writebehind.New(writebehind.Options{
		Limit:  maxBufferedMarks,
		Gather: markGatherTime,
		Urgent: urgentGatherTime,
	}, m.write)
	return m
}

// MarkDelivered records that the message is visible; see txn.Store.
func (m *Marks) MarkDelivered(id string, at time.Time, ordered bool) {
	if !m.tracked.Delivered(id, at, m.db.Timing().Lease()) {
		m.buffer.Put(id, Stamp(at), ordered && m.pace.isUrgent())
	}
}

// FlushMarks returns when the table has all marks that were made before the call.
func (m *Marks) FlushMarks(ctx context.Context) error { return m.buffer.Flush(ctx) }

// Write writes the marks in batches until ctx is done, and then writes the rest.
func (m *Marks) Write(ctx context.Context) {
	err := m.buffer.Run(ctx, func(err error) {
		m.log.WarnContext(ctx, "failed to mark messages delivered; retrying", "error", err)
	})
	if err != nil {
		m.log.WarnContext(ctx, "failed to mark messages delivered at shutdown; the dispatcher will find them visible",
			"error", err)
	}
}

var markDelivered = statements.Get("markDelivered")

func (m *Marks) write(ctx context.Context, ids []string, at []time.Time) error {
	m.pace.recordWrite(len(ids))

	times := make(map[string]time.Time, len(ids))
	for i, id := range ids {
		times[id] = at[i].UTC()
	}

	encoded, err := json.Marshal(times)
	if err != nil {
		return fmt.Errorf("encoding the times of marks: %w", err)
	}

	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)
	batch.Queue(`SELECT set_config('synchronous_commit', 'off', true)`)
	batch.Queue(markDelivered, stmt.Args{
		"ids":         ids,
		"times":       string(encoded),
		"now":         time.Now(),
		"kept_kinds":  m.bodies.KeptKinds,
		"kept_topics": m.bodies.KeptTopics,
	})

	return m.db.BatchUnconfirmed(ctx, batch)
}

// mark is the time when a message was confirmed to be visible; the zero value
// means no mark.
type mark struct{ at time.Time }

// lookup returns the mark that this process has in memory for an id. A mark leaves
// the memory once it is in the database.
func (m *Marks) lookup(id string) mark {
	if at := m.tracked.VisibleAt(id); !at.IsZero() {
		return mark{at}
	}
	return mark{m.buffer.Get(id)}
}

// all returns all marks that are not known to be in their rows, by id.
func (m *Marks) all() map[string]time.Time {
	marks := m.buffer.All()
	maps.Copy(marks, m.tracked.AllVisible())
	return marks
}

func (k mark) exists() bool { return !k.at.IsZero() }

// overlay adds to t the delivery that this process knows of, because the row
// may not have it yet.
func (k mark) overlay(t *txn.Transaction) {
	if k.exists() && t.Delivery == txn.DeliveryPending {
		t.Delivery = txn.DeliveryDelivered
		t.DeliveredAt = k.at
	}
}
