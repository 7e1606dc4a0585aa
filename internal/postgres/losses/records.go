package losses

import (
	"context"
	"crypto/rand"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/txn"
)

// recordLoss adds up the counts if a loss is compared more than once. It also
// forgets old losses.
const recordLoss = `WITH forgotten AS (
		DELETE FROM txsvc.losses WHERE noticed_at < now() - interval '30 days' AND state <> 'waiting')
	INSERT INTO txsvc.losses AS l (broker, state, noticed_at, first_at, last_at, missing, without_body, empty_store,
		seen_at, unreadable, groups)
	VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, coalesce($10::jsonb, '[]'), '[]')
	ON CONFLICT (broker, noticed_at) DO UPDATE SET
		state = CASE WHEN l.state = 'waiting' THEN l.state ELSE excluded.state END,
		missing = CASE WHEN l.state = 'waiting' THEN l.missing
			ELSE l.missing + excluded.missing - least(l.without_body, excluded.without_body) END,
		without_body = greatest(l.without_body, excluded.without_body),
		first_at = CASE 0
			WHEN l.missing THEN excluded.first_at
			WHEN excluded.missing THEN l.first_at
			ELSE least(l.first_at, excluded.first_at) END,
		last_at = greatest(l.last_at, excluded.last_at),
		unreadable = coalesce($10::jsonb, l.unreadable)
	WHERE l.state <> 'handled'`

// RecordLoss stores the counts and the unreadable queues of a loss.
func (r *Repairs) RecordLoss(ctx context.Context, l *txn.Loss) error {
	_, err := r.db.Exec(ctx, recordLoss,
		l.Broker, l.State, l.NoticedAt, l.From, l.Until, l.Missing, l.WithoutBody, l.EmptyStore, l.SeenAt, l.Unreadable)

	return postgres.Wrap(err, "recording a loss of broker %s", l.Broker)
}

// claimLoss also takes a loss whose review_at is from a clock that was ahead.
const claimLoss = `UPDATE txsvc.losses SET review_at = now() + $3::interval
	WHERE broker = $1 AND noticed_at = $2 AND review_at NOT BETWEEN now() AND now() + interval '1 minute'
	RETURNING broker, state, noticed_at, first_at, last_at, missing, without_body, empty_store, groups,
		rewound, coalesce(seen_at, noticed_at), cuts, unreadable, true`

// ClaimLoss leases a recorded loss. It returns nil if the loss is not due.
func (r *Repairs) ClaimLoss(
	ctx context.Context, broker string, noticedAt time.Time, lease time.Duration,
) (*txn.Loss, error) {
	found, err := postgres.WriteRows(ctx, r.db, scanLoss, claimLoss, broker, noticedAt, lease)
	if len(found) == 0 {
		return nil, postgres.Wrap(err, "claiming a loss of broker %s", broker)
	}

	return &found[0], nil
}

// releaseLoss keeps an operator's decision, unless further groups need one.
const releaseLoss = `UPDATE txsvc.losses SET review_at = now() + $3::interval,
		groups = coalesce($4::jsonb, '[]'), rewound = coalesce($5::jsonb, '[]'), cuts = coalesce($6::jsonb, '[]'),
		unreadable = CASE state WHEN 'handled' THEN '[]' ELSE coalesce($7::jsonb, '[]') END,
		state = CASE
			WHEN state IN ('repairing', 'waiting') OR state = 'handled' AND groups = coalesce($4, '[]') THEN state
			WHEN $4 <> '[]' THEN 'groups_ahead' WHEN $7 <> '[]' THEN 'unchecked' ELSE 'repaired' END
	WHERE broker = $1 AND noticed_at = $2`

// ReleaseLoss stores the groups and queues of a claimed loss. The loss is due
// again after the pause.
func (r *Repairs) ReleaseLoss(ctx context.Context, l *txn.Loss, pause time.Duration) error {
	_, err := r.db.Exec(ctx, releaseLoss, l.Broker, l.NoticedAt, pause, l.Groups, l.Rewound, l.Cuts, l.Unreadable)
	return postgres.Wrap(err, "updating a loss of broker %s", l.Broker)
}

// selectLosses leaves out comparisons that stayed open and then found nothing.
const selectLosses = `SELECT broker, state, noticed_at, first_at, last_at, missing, without_body, empty_store, groups,
		rewound, coalesce(seen_at, noticed_at), cuts, unreadable,
		cuts || unreadable <> '[]' AND review_at NOT BETWEEN now() AND now() + interval '1 minute'
	FROM txsvc.losses
	WHERE (state = 'waiting' OR noticed_at > now() - interval '30 days')
		AND (missing > 0 OR groups || rewound || cuts || unreadable <> '[]')
	ORDER BY noticed_at DESC, broker LIMIT 1000`

// Losses returns the losses of the last 30 days and all that wait, newest first.
func (r *Repairs) Losses(ctx context.Context) ([]txn.Loss, error) {
	found, err := postgres.Collect(ctx, r.db, scanLoss, selectLosses)
	return found, postgres.Wrap(err, "reading the losses of brokers")
}

// selectOpenLosses has the condition of txn.Loss.IsOpen. Each replica runs it twice
// a second while a loss is open, and rewound is most of a row.
const selectOpenLosses = `SELECT broker, state, noticed_at, first_at, last_at, missing, without_body, empty_store,
		groups, CASE WHEN due THEN rewound ELSE '[]' END, coalesce(seen_at, noticed_at), cuts, unreadable, due
	FROM txsvc.losses, LATERAL (SELECT (cuts <> '[]' OR unreadable <> '[]')
		AND review_at NOT BETWEEN now() AND now() + interval '1 minute') AS review (due)
	WHERE (state NOT IN ('handled', 'repaired') OR cuts <> '[]')
		AND (state = 'waiting' OR noticed_at > now() - interval '30 days')
		AND (missing > 0 OR groups || rewound || cuts || unreadable <> '[]')
	ORDER BY noticed_at DESC, broker LIMIT 1000`

// OpenLosses returns the losses that still need work; see repair.Store.
func (r *Repairs) OpenLosses(ctx context.Context) ([]txn.Loss, error) {
	found, err := postgres.Collect(ctx, r.db, scanLoss, selectOpenLosses)
	return found, postgres.Wrap(err, "reading the open losses of brokers")
}

const selectLossesOf = `SELECT broker, state, noticed_at, first_at, last_at, missing, without_body, empty_store, groups,
		rewound, coalesce(seen_at, noticed_at), cuts, unreadable,
		cuts || unreadable <> '[]' AND review_at NOT BETWEEN now() AND now() + interval '1 minute'
	FROM txsvc.losses
	WHERE broker = $1 AND (noticed_at >= $2 OR cuts <> '[]')
		AND (state = 'waiting' OR noticed_at > now() - interval '30 days')
		AND (missing > 0 OR groups || rewound || cuts || unreadable <> '[]')
	ORDER BY noticed_at DESC LIMIT 1000`

// LossesOf returns the broker's losses from a time on, and its older losses that
// still have cuts, newest first.
func (r *Repairs) LossesOf(ctx context.Context, broker string, since time.Time) ([]txn.Loss, error) {
	found, err := postgres.Collect(ctx, r.db, scanLoss, selectLossesOf, broker, since)
	return found, postgres.Wrap(err, "reading the losses of broker %s", broker)
}

func scanLoss(row pgx.CollectableRow) (txn.Loss, error) {
	l, err := pgx.RowToStructByPos[txn.Loss](row)
	l.NoticedAt = l.NoticedAt.UTC()
	l.From = l.From.UTC()
	l.Until = l.Until.UTC()

	return l, err
}

// endRepairs does not wait for parked messages, because other alerts report those.
const endRepairs = `UPDATE txsvc.losses l
	SET state = CASE WHEN groups <> '[]' THEN 'groups_ahead'
		WHEN unreadable <> '[]' THEN 'unchecked'
		ELSE 'repaired' END
	WHERE state = 'repairing' AND NOT EXISTS (SELECT FROM txsvc.brokers b WHERE b.broker = l.broker AND b.comparing)
		AND NOT EXISTS (SELECT FROM txsvc.transactions t
			WHERE t.delivery = 'pending' AND t.ordered = ANY ('{f,t}')
				AND t.outbox = ANY ('{f,t}') AND t.lease_until < 'infinity'
				AND t.broker = l.broker AND t.resent_at >= l.noticed_at)`

// EndRepairs gives a loss its next state when all its messages are visible again.
func (r *Repairs) EndRepairs(ctx context.Context) error {
	_, err := r.db.ExecByIndex(ctx, endRepairs)
	return postgres.Wrap(err, "ending repairs")
}

const handleLosses = `UPDATE txsvc.losses SET state = 'handled', unreadable = '[]'
	WHERE state IN ('waiting', 'groups_ahead', 'unchecked') AND noticed_at < $1`

// HandleLosses ends the wait of the losses that were noticed before a time.
func (r *Repairs) HandleLosses(ctx context.Context, before time.Time) error {
	_, err := r.db.Exec(ctx, handleLosses, before)
	return postgres.Wrap(err, "ending the wait of losses")
}

// AuditRewind runs rewind between the begin and the end of its audit record.
// rewind reports whether the broker has moved the group.
func (r *Repairs) AuditRewind(ctx context.Context, group, reason string, rewind func() bool) error {
	host, _ := os.Hostname() // the record is still useful without it
	id, err := r.audit.Begin(ctx, access.AuditRecord{
		RequestID: rand.Text(),
		Principal: "repair",
		Remote:    host,
		Action:    "rewind consumer group",
		Target:    group,
		Reason:    reason,
		Outcome:   access.OutcomeBegun,
	})
	if err != nil {
		return err
	}

	outcome := access.OutcomeFailed
	if rewind() {
		outcome = access.OutcomeDone
	}

	return r.audit.End(context.WithoutCancel(ctx), id, outcome, 0)
}
