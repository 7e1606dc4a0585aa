package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
)

// Table is the table of transactions. It is safe for concurrent use. No call
// takes longer than a few seconds.
type Table struct {
	db          *postgres.DB
	marks       *Marks
	producers   *watermarks.Producers
	walkRows    int           // most rows that List reads for one page
	walkTimeout time.Duration // longest time that List searches for one page
}

// New returns the table of the database. Its answers include marks that are not
// written yet.
func New(db *postgres.DB, marks *Marks, producers *watermarks.Producers) *Table {
	return &Table{db: db, marks: marks, producers: producers, walkRows: maxWalkRows, walkTimeout: maxWalkTime}
}

// lastAnswer returns the last answer of a prepared row's participant.
var lastAnswer = stmt.New(`SELECT coalesce(
	(SELECT answer FROM txsvc.prepared WHERE id = @id AND {index_scan_only}), '')`)

// Find returns the row with the id, or txn.ErrNotFound. A crash of the database
// may still undo a new row, so Find waits until the row is durable. If that is
// not confirmed in time, the row has the state txn.StateUnknown, and no fields
// that depend on the outcome.
func (s *Table) Find(ctx context.Context, id string) (*txn.Transaction, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()

	t, err := s.read(ctx, id)
	if err != nil {
		return nil, err
	}

	if t.State == txn.StatePrepared {
		err := s.db.Pool().QueryRow(ctx, lastAnswer, stmt.Args{"id": id}).Scan(&t.PendingReason)
		if err != nil {
			return nil, fmt.Errorf("reading the participant's last answer about transaction %s: %w", id, err)
		}
	}
	if err := s.findBlockers(ctx, t); err != nil {
		return nil, err
	}

	return t, nil
}

var selectRow = statements.Get("selectRow")

// read is Find without the extra queries for the pending reason.
func (s *Table) read(ctx context.Context, id string) (*txn.Transaction, error) {
	// Marks are read before and after the row, because a mark may be written
	// and forgotten in between.
	before := s.marks.lookup(id)
	t, doubtful, err := s.readRowOrUnsent(ctx, id)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, txn.ErrNotFound
	}
	if err != nil {
		return nil, fmt.Errorf("reading transaction %s: %w", id, err)
	}
	before.overlay(t)
	s.marks.lookup(id).overlay(t)

	if doubtful && t.Delivery != txn.DeliveryDelivered { // the row of a delivered message was confirmed earlier
		read := []*txn.Transaction{t}
		s.confirm(ctx, read, 0)
		t = read[0]
	}

	return t, nil
}

// selectExisting returns the ids whose rows still belong to the attempts that began
// at the given times.
var selectExisting = stmt.New(`SELECT coalesce(array_agg(r.id), '{}')
	FROM unnest(@ids::text[], @began::timestamptz[]) AS r (id, began)
	WHERE r.began = (SELECT t.created_at FROM txsvc.transactions t WHERE t.id = r.id AND {index_scan_only})`)

// confirm waits until the rows of read at the indexes in doubtful are durable.
// A row that it cannot confirm gets an unknown outcome. The proof is that a
// later write is confirmed. That would also succeed after a crash that lost the
// rows, so confirm then checks that they still exist.
func (s *Table) confirm(ctx context.Context, read []*txn.Transaction, doubtful ...int) {
	ids := make([]string, len(doubtful))
	began := make([]time.Time, len(doubtful))
	for n, i := range doubtful {
		ids[n] = read[i].ID
		began[n] = read[i].CreatedAt
	}

	var existing []string
	_, err := s.db.AwaitDurable(ctx)
	if err == nil {
		err = s.db.Pool().QueryRow(ctx, selectExisting, stmt.Args{"ids": ids, "began": began}).Scan(&existing)
	}

	for _, i := range doubtful {
		if err != nil || !slices.Contains(existing, read[i].ID) {
			read[i] = withoutOutcome(read[i])
		}
	}
}

var selectBody = statements.Get("selectBody")

// Payload returns the body of the transaction's message; nil if the body is not
// kept or the transaction does not exist.
func (s *Table) Payload(ctx context.Context, id string) ([]byte, error) {
	seq, _ := seqOf(id)
	bodies, err := postgres.CollectFixed(ctx, s.db, pgx.RowTo[[]byte], selectBody, stmt.Args{"id": id, "seq": seq})
	if err != nil {
		return nil, fmt.Errorf("reading the payload of transaction %s: %w", id, err)
	}

	return bodies[0], nil // the statement always returns one row
}

// withoutOutcome returns a transaction without its outcome.
func withoutOutcome(t *txn.Transaction) *txn.Transaction {
	return &txn.Transaction{
		ID:          t.ID,
		Tenant:      t.Tenant,
		Kind:        t.Kind,
		State:       txn.StateUnknown,
		Delivery:    txn.DeliveryNone,
		ShardKey:    t.ShardKey,
		Topic:       t.Topic,
		Tag:         t.Tag,
		Route:       t.Route,
		MessageID:   t.MessageID,
		CreatedAt:   t.CreatedAt,
		Fingerprint: t.Fingerprint,
		Ordered:     t.Ordered,
	}
}
