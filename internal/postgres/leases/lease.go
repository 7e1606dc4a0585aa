package leases

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/producers"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// Leases extends and ends leases for their holders. It is safe for concurrent use.
type Leases struct {
	db      *postgres.DB
	tracked *producers.Tracker
}

// New returns the Leases of a database, whose Timing says how long a lease lasts. Renewing or ending the lease of a tracked row
// hands the row over.
func New(db *postgres.DB, tracked *producers.Tracker) *Leases { return &Leases{db, tracked} }

// Renew extends a lease that has not ended yet; see txn.Store.
func (s *Leases) Renew(ctx context.Context, lease txn.Lease) (txn.Lease, bool, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	start := time.Now()
	tag, err := s.db.Exec(ctx, renew, lease.ID, lease.Epoch, s.db.Timing().Lease())
	if err != nil {
		return lease, false, fmt.Errorf("renewing the lease on transaction %s: %w", lease.ID, err)
	}
	if tag.RowsAffected() == 1 { // only a successful renewal has made the row explicit
		s.tracked.HandOverRow(lease.ID)
	}
	lease.WriteBefore = start.Add(s.db.Timing().WriteWithin)
	return lease, tag.RowsAffected() == 1, nil
}

// over hands over the tracked rows among ids. Callers use it after they have tried to end the leases, even if that failed.
func (s *Leases) over(ids ...string) {
	for _, id := range ids {
		s.tracked.HandOverRow(id)
	}
}

// Release gives a lease back early; see txn.Store.
func (s *Leases) Release(ctx context.Context, lease txn.Lease) error {
	return s.Defer(ctx, lease, 0, "")
}

// Defer gives a lease back, and keeps everybody from claiming the row during the pause. The holder must have sent nothing
// that the broker could still execute.
func (s *Leases) Defer(ctx context.Context, lease txn.Lease, pause time.Duration, reason string) error {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	_, err := s.db.Exec(ctx, deferRow, lease.ID, lease.Epoch, pause, reason)
	s.over(lease.ID)
	if err != nil {
		return fmt.Errorf("deferring transaction %s: %w", lease.ID, err)
	}
	return nil
}

// GiveBack is like Defer, for leases under which nothing was sent. The next holder may rely on that.
func (s *Leases) GiveBack(ctx context.Context, leases []txn.Lease, pause time.Duration, reason string) error {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	ids, epochs := make([]string, len(leases)), make([]int64, len(leases))
	for i, lease := range leases {
		ids[i], epochs[i] = lease.ID, lease.Epoch
	}
	_, err := s.db.Exec(ctx, giveBack, planned, ids, epochs, pause, reason)
	s.over(ids...)
	if err != nil {
		return fmt.Errorf("giving %d leases back: %w", len(leases), err)
	}
	return nil
}

// Park gives a lease back, and keeps everybody from claiming the row until an operator asks for it. The holder must have sent
// nothing that the broker could still execute.
func (s *Leases) Park(ctx context.Context, lease txn.Lease, reason string) error {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	_, err := s.db.Exec(ctx, park, lease.ID, lease.Epoch, reason)
	s.over(lease.ID)
	if err != nil {
		return fmt.Errorf("parking transaction %s: %w", lease.ID, err)
	}
	return nil
}

// Reroute gives pending rows other queues and UNIQ_KEYs, and ends their leases. The rows are then sent like those without a half
// message. It returns the ids of the rows whose leases were not lost. The holder must have sent nothing that the broker could still
// execute.
func (s *Leases) Reroute(ctx context.Context, moves []txn.Move) (map[string]bool, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	var ids, brokers, selectors, reasons, uniqKeys, whys []string
	var epochs []int64
	var queues []int
	for _, m := range moves {
		ids, epochs, uniqKeys, whys = append(ids, m.Lease.ID), append(epochs, m.Lease.Epoch), append(uniqKeys, m.UniqKey), append(whys, m.Why)
		brokers, queues = append(brokers, m.To.Queue.Broker), append(queues, m.To.Queue.ID)
		selectors, reasons = append(selectors, rows.SelectorText(m.To)), append(reasons, m.To.Reason)
	}
	moved := make(map[string]bool)
	err := s.db.Write(ctx, func(conn *pgx.Conn) error {
		found, err := conn.Query(ctx, reroute, planned, pgx.NamedArgs{
			"ids": ids, "epochs": epochs, "brokers": brokers, "queue_ids": queues, "selectors": selectors, "reasons": reasons, "uniq_keys": uniqKeys,
			"whys": whys, "no_half": txn.NoHalf,
		})
		if err != nil {
			return err
		}
		var id string
		_, err = pgx.ForEachRow(found, []any{&id}, func() error { moved[id] = true; return nil })
		return err
	})
	s.over(ids...)
	if err != nil {
		return nil, fmt.Errorf("giving %d transactions other queues: %w", len(moves), err)
	}
	return moved, nil
}

// Reopen makes the delivered row of the message pending again; see delivery.Store.
func (s *Leases) Reopen(ctx context.Context, m txn.Message, reason string) error {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	_, err := s.db.Exec(ctx, reopen, pgx.NamedArgs{"id": m.TxID, "uniq_key": m.UniqKey, "body": m.Body, "reason": reason, "lease": s.db.Timing().Lease()})
	if err != nil {
		return fmt.Errorf("making transaction %s pending again: %w", m.TxID, err)
	}
	return nil
}

// Waiting counts the committed messages that wait for each broker, except parked ones.
func (s *Leases) Waiting(ctx context.Context) (map[string]int64, error) {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	found, err := s.db.Pool().Query(ctx, waiting)
	if err != nil {
		return nil, fmt.Errorf("counting what waits for brokers: %w", err)
	}
	counts := make(map[string]int64)
	var broker string
	var n int64
	if _, err := pgx.ForEachRow(found, []any{&broker, &n}, func() error { counts[broker] = n; return nil }); err != nil {
		return nil, fmt.Errorf("counting what waits for brokers: %w", err)
	}
	return counts, nil
}

// NoteWaiting sets the pending reason of up to limit rows that wait for the broker and do not have this reason yet.
func (s *Leases) NoteWaiting(ctx context.Context, broker, reason string, limit int) error {
	ctx, cancel := s.db.Bounded(ctx)
	defer cancel()
	err := s.db.ByIndex(ctx, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, noteWaiting, broker, reason, limit)
		return err
	})
	if err != nil {
		return fmt.Errorf("noting why rows of broker %s wait: %w", broker, err)
	}
	return nil
}
