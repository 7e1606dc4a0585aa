package leases

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
)

// Leases extends and ends leases for their holders. It is safe for concurrent use.
type Leases struct {
	db      *postgres.DB
	tracked *watermarks.Tracker
}

// New returns the Leases of a database, whose Timing says how long a lease
// lasts. Renewing or ending the lease of a tracked row hands the row over.
func New(db *postgres.DB, tracked *watermarks.Tracker) *Leases { return &Leases{db, tracked} }

// The statements of a lease's holder do nothing if the lease was lost. They
// also cover a tracked row, which has no lease_until: its first lease begins at
// decided_at. They make such a row explicitly pending, and deferRow and park
// count that lease as a claim.

const renew = `UPDATE txsvc.transactions SET delivery = 'pending', lease_until = clock_timestamp() + $3::interval
	WHERE id = $1 AND lease_epoch = $2 AND delivery IN ('pending', 'tracked')
		AND coalesce(lease_until, decided_at + $3::interval) > clock_timestamp()`

// Renew extends a lease that has not ended yet; see txn.Store.
func (s *Leases) Renew(ctx context.Context, lease txn.Lease) (txn.Lease, bool, error) {
	start := time.Now()
	n, err := s.db.Exec(ctx, renew, lease.ID, lease.Epoch, s.db.Timing().Lease())
	if err != nil {
		return lease, false, fmt.Errorf("renewing the lease on transaction %s: %w", lease.ID, err)
	}

	if n == 1 { // only a successful renewal has made the row explicit
		s.tracked.HandOverRow(lease.ID)
	}

	lease.WriteBefore = start.Add(s.db.Timing().WriteTimeout)
	return lease, n == 1, nil
}

// handOver hands over the tracked rows among ids. Callers use it after they have
// tried to end the leases, even if that failed.
func (s *Leases) handOver(ids ...string) {
	for _, id := range ids {
		s.tracked.HandOverRow(id)
	}
}

// release leaves an outbox row without attempts, which is how a row says that its
// message was never sent.
const release = `UPDATE txsvc.transactions
	SET delivery = 'pending', outbox = true, commit_log_offset = $3, queue_offset = $3, attempts = 0,
		lease_until = clock_timestamp(), last_error = NULL
	WHERE id = $1 AND lease_epoch = $2 AND delivery IN ('pending', 'tracked')`

// Release gives the first lease of a row back unused; see txn.Store.
func (s *Leases) Release(ctx context.Context, lease txn.Lease) (bool, error) {
	n, err := s.db.Exec(ctx, release, lease.ID, lease.Epoch, txn.NoHalf)
	s.handOver(lease.ID)

	return n == 1, postgres.Wrap(err, "releasing transaction %s", lease.ID)
}

const deferRow = `UPDATE txsvc.transactions
	SET delivery = 'pending', attempts = CASE delivery WHEN 'tracked' THEN 1 ELSE attempts END,
		lease_until = clock_timestamp() + $3::interval, last_error = nullif($4, '')
	WHERE id = $1 AND lease_epoch = $2 AND delivery IN ('pending', 'tracked')`

// Defer gives a lease back, and keeps everybody from claiming the row during
// the pause. The holder must have sent nothing that the broker could still
// execute.
func (s *Leases) Defer(ctx context.Context, lease txn.Lease, pause time.Duration, reason string) error {
	_, err := s.db.Exec(ctx, deferRow, lease.ID, lease.Epoch, pause, reason)
	s.handOver(lease.ID)
	return postgres.Wrap(err, "deferring transaction %s", lease.ID)
}

// giveBack is deferRow for many rows. It also takes the claim out of attempts,
// because nothing was sent. Appending an empty string to delivery rules out
// indexes on that column, so PostgreSQL finds the rows by id; see markDelivered
// in package rows.
const giveBack = `UPDATE txsvc.transactions t
	SET delivery = 'pending', lease_until = clock_timestamp() + $3::interval, attempts = greatest(t.attempts - 1, 0),
		last_error = coalesce(nullif($4, ''), t.last_error)
	WHERE t.id = ANY ($1) AND t.lease_epoch = ($2::jsonb -> t.id)::bigint AND t.delivery || '' IN ('pending', 'tracked')`

// GiveBack is like Defer, for leases under which nothing was sent. The next
// holder may rely on that.
func (s *Leases) GiveBack(ctx context.Context, leases []txn.Lease, pause time.Duration, reason string) error {
	ids := make([]string, len(leases))
	epochs := make(map[string]int64, len(leases))
	for i, lease := range leases {
		ids[i] = lease.ID
		epochs[lease.ID] = lease.Epoch
	}

	encoded, _ := json.Marshal(epochs) // strings and numbers never fail
	_, err := s.db.ExecByIndex(ctx, giveBack, ids, string(encoded), pause, reason)
	s.handOver(ids...)
	return postgres.Wrap(err, "giving %d leases back", len(leases))
}

const park = `WITH parked AS (
		UPDATE txsvc.transactions
		SET delivery = 'pending', attempts = CASE delivery WHEN 'tracked' THEN 1 ELSE attempts END,
			lease_until = 'infinity', last_error = $3
		WHERE id = $1 AND lease_epoch = $2 AND delivery IN ('pending', 'tracked') RETURNING id)
	INSERT INTO txsvc.history (transaction_id, event, by, detail)
	SELECT id, 'parked', NULL, $3
	FROM parked`

// Park gives a lease back, and keeps everybody from claiming the row until an
// operator asks for it. The holder must have sent nothing that the broker could
// still execute.
func (s *Leases) Park(ctx context.Context, lease txn.Lease, reason string) error {
	_, err := s.db.Exec(ctx, park, lease.ID, lease.Epoch, reason)
	s.handOver(lease.ID)
	return postgres.Wrap(err, "parking transaction %s", lease.ID)
}

// reroute finds its rows by their ids, like giveBack.
const reroute = `WITH rerouted AS (
		UPDATE txsvc.transactions t
		SET delivery = 'pending', broker = m.broker, queue_id = m.queue_id, selector = m.selector,
			reason = m.reason,
			outbox = true, commit_log_offset = @no_half, queue_offset = @no_half, attempts = 0,
			lease_until = clock_timestamp(), last_error = m.why
		FROM unnest(@ids::text[], @epochs::bigint[], @brokers::text[], @queue_ids::integer[], @selectors::text[],
			@reasons::text[], @whys::text[])
			AS m (id, epoch, broker, queue_id, selector, reason, why)
		WHERE t.id = m.id AND t.lease_epoch = m.epoch AND t.delivery || '' IN ('pending', 'tracked')
		RETURNING t.id, t.last_error),
	noted AS (
		INSERT INTO txsvc.history (transaction_id, event, by, detail)
		SELECT id, 'rerouted', NULL, last_error
		FROM rerouted)
	SELECT id FROM rerouted`

// Reroute gives pending rows other queues, and ends their leases.
// The rows are then sent like those without a half message. It returns the ids
// of the rows whose leases were not lost. The holder must have sent nothing
// that the broker could still execute.
func (s *Leases) Reroute(ctx context.Context, moves []txn.Move) (map[string]bool, error) {
	var ids, brokers, selectors, reasons, causes []string
	var epochs []int64
	var queues []int
	for _, m := range moves {
		ids = append(ids, m.Lease.ID)
		epochs = append(epochs, m.Lease.Epoch)
		causes = append(causes, m.Why)
		brokers = append(brokers, m.To.Queue.Broker)
		queues = append(queues, m.To.Queue.ID)
		selectors = append(selectors, rows.SelectorText(m.To))
		reasons = append(reasons, m.To.Reason)
	}

	found, err := postgres.WriteRows(ctx, s.db, pgx.RowTo[string], reroute, postgres.Planned, pgx.NamedArgs{
		"ids":       ids,
		"epochs":    epochs,
		"brokers":   brokers,
		"queue_ids": queues,
		"selectors": selectors,
		"reasons":   reasons,
		"whys":      causes,
		"no_half":   txn.NoHalf,
	})
	s.handOver(ids...)
	if err != nil {
		return nil, fmt.Errorf("giving %d transactions other queues: %w", len(moves), err)
	}

	moved := make(map[string]bool)
	for _, id := range found {
		moved[id] = true
	}

	return moved, nil
}

// reopen sets a lease that has no holder: it only outlasts the requests of the
// last holder, so that the next one looks for their results.
const reopen = `WITH reopened AS (
		UPDATE txsvc.transactions
		SET delivery = 'pending', delivered_at = NULL, body = coalesce(body, @body), last_error = @reason,
			lease_until = clock_timestamp() + @lease::interval, lease_epoch = lease_epoch + 1, attempts = 1
		WHERE id = @id AND uniq_key = @uniq_key AND delivery IN ('delivered', 'tracked')
		RETURNING id)
	INSERT INTO txsvc.history (transaction_id, event, by, detail)
	SELECT id, 'redelivered', 'checkback', @reason
	FROM reopened`

// Reopen makes the delivered row of the message pending again; see delivery.Store.
func (s *Leases) Reopen(ctx context.Context, m txn.Message, reason string) error {
	_, err := s.db.Exec(ctx, reopen, pgx.NamedArgs{
		"id":       m.TxID,
		"uniq_key": m.UniqKey,
		"body":     m.Body,
		"reason":   reason,
		"lease":    s.db.Timing().Lease(),
	})
	return postgres.Wrap(err, "making transaction %s pending again", m.TxID)
}
