package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/producers"
	"github.com/txsvc/txsvc/internal/txn"
)

// Table is the table of transactions. It is safe for concurrent use. No call takes longer than a few seconds.
type Table struct {
	db        *postgres.DB
	marks     *Marks
	producers *producers.Producers
	walkRows  int           // most rows that List reads for one page
	walkFor   time.Duration // longest time that List searches for one page
}

// New returns the table of the database. Its answers include marks that are not written yet.
func New(db *postgres.DB, marks *Marks, producers *producers.Producers) *Table {
	return &Table{db: db, marks: marks, producers: producers, walkRows: mostWalked, walkFor: longestWalk}
}

// Find returns the row with the id, or txn.ErrNotFound. A crash of the database may still undo a new row, so Find waits until the
// row is durable. If that is not confirmed in time, the row has the state txn.StateUnknown, and no fields that depend on the
// outcome.
func (s *Table) Find(ctx context.Context, id string) (*txn.Transaction, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	t, err := s.read(ctx, id)
	if err != nil {
		return nil, err
	}
	switch {
	case t.State == txn.StatePrepared:
		if err := s.db.Pool().QueryRow(ctx, `SELECT coalesce(`+lastAnswer+`, '') FROM (SELECT $1::text AS id) t`, id).Scan(&t.PendingReason); err != nil {
			return nil, fmt.Errorf("reading what was said of transaction %s: %w", id, err)
		}
	case t.Ordered && t.Delivery == txn.DeliveryPending && t.PendingReason == "":
		var parked bool
		if err := s.db.Pool().QueryRow(ctx, parkedAhead, planned, t.Topic, t.ShardKey, id).Scan(&parked); err != nil {
			return nil, fmt.Errorf("reading what is before transaction %s: %w", id, err)
		}
		if parked {
			t.PendingReason = "an earlier message of this topic and shard key was refused by the broker for good, and waits for an operator"
		}
	}
	return t, nil
}

// read is Find without the extra queries for the pending reason.
func (s *Table) read(ctx context.Context, id string) (*txn.Transaction, error) {
	// Marks are read before and after the row, because a mark may be written and forgotten in between.
	before := s.marks.of(id)
	t, doubtful, err := scan(s.db.Pool().QueryRow(ctx, find, id, txn.MaxResultLimit))
	if errors.Is(err, pgx.ErrNoRows) {
		return s.waiting(ctx, id)
	}
	if err != nil {
		return nil, fmt.Errorf("reading transaction %s: %w", id, err)
	}
	before.overlay(t)
	s.marks.of(id).overlay(t)
	if doubtful && t.Delivery != txn.DeliveryDelivered { // the row of a delivered message was confirmed earlier
		read := []*txn.Transaction{t}
		s.confirm(ctx, read, 0)
		t = read[0]
	}
	return t, nil
}

// confirm waits until the rows of read at the indexes in doubtful are durable. A row that it cannot confirm gets an unknown
// outcome. The proof is that a later write is confirmed. That would also succeed after a crash that lost the rows, so confirm
// then checks that they still exist.
func (s *Table) confirm(ctx context.Context, read []*txn.Transaction, doubtful ...int) {
	ids, began := make([]string, len(doubtful)), make([]time.Time, len(doubtful))
	for n, i := range doubtful {
		ids[n], began[n] = read[i].ID, read[i].CreatedAt
	}
	var there []string
	_, err := s.db.Confirming(ctx)
	if err == nil {
		err = s.db.Pool().QueryRow(ctx, stillThere, ids, began).Scan(&there)
	}
	for _, i := range doubtful {
		if err != nil || !slices.Contains(there, read[i].ID) {
			read[i] = unconfirmed(read[i])
		}
	}
}

// Payload returns the body of the transaction's message; nil if the body is not kept or the transaction does not exist.
func (s *Table) Payload(ctx context.Context, id string) (body []byte, err error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	err = s.db.Pool().QueryRow(ctx, `SELECT body FROM txsvc.transactions WHERE id = $1`, id).Scan(&body)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return nil, fmt.Errorf("reading the payload of transaction %s: %w", id, err)
	}
	return body, nil
}

// unconfirmed returns a transaction without its outcome.
func unconfirmed(t *txn.Transaction) *txn.Transaction {
	return &txn.Transaction{
		ID: t.ID, Tenant: t.Tenant, Kind: t.Kind, State: txn.StateUnknown, Delivery: txn.DeliveryNone, ShardKey: t.ShardKey, Topic: t.Topic, Tag: t.Tag,
		Route: t.Route, MessageID: t.MessageID, CreatedAt: t.CreatedAt, Fingerprint: t.Fingerprint, Ordered: t.Ordered,
	}
}

// Refuse stores a rejection, so that the same id gets the same answer, and returns its row. It returns nil if another
// attempt with the id was decided meanwhile.
func (s *Table) Refuse(ctx context.Context, a *txn.Attempt, rejection *txn.Rejection) (*txn.Transaction, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	t := Of(a, txn.StateRolledBack, time.Now())
	t.Rejection = rejection
	args, err := rowValues(a, t, 0)
	if err != nil {
		return nil, err
	}
	err = s.db.Write(ctx, func(conn *pgx.Conn) error {
		t.DecidedAt, err = ScanDecided(conn.QueryRow(ctx, refuse, args...))
		return err
	})
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil, nil //nolint:nilnil // see above
	case err != nil:
		return nil, err
	}
	return t, nil
}

// Pending counts the committed rows whose messages are not known to be visible. A large backlog of published messages is estimated.
func (s *Table) Pending(ctx context.Context) (txn.Pending, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	var p txn.Pending
	var oldest float64
	err := s.db.ByIndex(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `SET LOCAL enable_sort TO off`); err != nil { // or PostgreSQL sorts a whole backlog to find its front
			return err
		}
		return tx.QueryRow(ctx, countPending).Scan(&p.Count, &p.Parked, &oldest)
	})
	if err != nil {
		return p, fmt.Errorf("counting pending deliveries: %w", err)
	}
	p.Oldest = time.Duration(oldest * float64(time.Second))
	return p, nil
}

// Redeliver makes a parked row due, and returns it; see txn.Store. It does not change other rows, which are tried again
// anyway.
func (s *Table) Redeliver(ctx context.Context, id, by string) (*txn.Transaction, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	if _, err := s.db.Exec(ctx, redeliver, id, by); err != nil {
		return nil, fmt.Errorf("asking for transaction %s to be delivered: %w", id, err)
	}
	t, err := s.Find(ctx, id)
	if errors.Is(err, txn.ErrNotFound) { // retention has deleted the row since the caller read it, so the message was delivered
		return nil, txn.Errorf(txn.CodeNotFound, "no transaction has this id")
	}
	return t, err
}

// RedeliverMany makes the oldest parked rows due; see txn.RecordStore. It skips locked rows, because somebody else is
// making them due.
func (s *Table) RedeliverMany(ctx context.Context, r txn.Redelivery) (done txn.Redelivered, waiting []txn.Waiting, err error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	args := filterArgs(r.Filter)
	args["limit"], args["by"], args["reason"] = r.Limit, r.By, r.Reason
	text := redeliverMany
	if r.DryRun {
		text = countParked
	}
	seen := make(map[txn.Waiting]bool)
	read := func(conn *pgx.Conn) error {
		rows, err := conn.Query(ctx, text, planned, args)
		if err != nil {
			return err
		}
		var id string
		var w txn.Waiting
		_, err = pgx.ForEachRow(rows, []any{&id, &w.Topic, &w.Broker, &w.ShardKey, &w.Ordered, &done.More}, func() error {
			if done.IDs = append(done.IDs, id); !seen[w] {
				seen[w], waiting = true, append(waiting, w)
			}
			return nil
		})
		return err
	}
	if err := s.db.Write(ctx, read); err != nil {
		return txn.Redelivered{}, nil, fmt.Errorf("asking for parked messages to be delivered: %w", err)
	}
	return done, waiting, nil
}
