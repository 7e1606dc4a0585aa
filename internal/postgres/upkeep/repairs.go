package upkeep

import (
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// repair is a statement that corrects times which lie too far in the future.
type repair struct {
	what string
	sql  string
	args []any
}

// releasedMaxBackoff is the longest pause that a replica of a release gives a row.
const releasedMaxBackoff = 30 * time.Second

// repairs returns one repair for each sort of stored time. The statements use
// now(), because PostgreSQL uses no index for a comparison with
// clock_timestamp(). A corrected lease gets its full duration from now, because
// the clock may have been set a moment ago, and somebody may hold the row.
// Parked rows have an infinite lease and keep it.
func repairs(timing txn.Timing, limit int) []repair {
	lease := timing.Lease()

	return []repair{
		{
			"leases and pauses of messages",
			`UPDATE txsvc.transactions SET lease_until = now() + $1::interval WHERE id = ANY (ARRAY(
			SELECT id FROM txsvc.transactions
			WHERE id = ANY (ARRAY(SELECT id FROM txsvc.pending_since(now() + $2::interval, parked => false) LIMIT $3))
				AND lease_until > now() + $2::interval AND lease_until < 'infinity'
			FOR UPDATE SKIP LOCKED))`,
			[]any{lease, max(lease, releasedMaxBackoff, timing.MaxBackoff, timing.EvidenceWait) + jumpTolerance, limit},
		},
		{
			"leases of published messages",
			`UPDATE txsvc.sending SET until = now() + $1::interval WHERE topic = ANY (ARRAY(
				SELECT topic FROM txsvc.sending_topics() WHERE until > now() + $1::interval + $2::interval))`,
			[]any{lease, jumpTolerance},
		},
		{
			"signs of life of processes",
			`UPDATE txsvc.producers SET seen_at = now() WHERE seen_at > now() + $1::interval`,
			[]any{jumpTolerance},
		},
		// Delivered marks are refused until noticed_at. The true known_since
		// may be earlier by as much as the clock was wrong.
		{
			"comparisons with brokers",
			`UPDATE txsvc.brokers SET noticed_at = least(noticed_at, now()),
				known_since = CASE WHEN known_since > now() THEN known_since - $2::interval ELSE known_since END
			WHERE greatest(noticed_at, known_since) > now() + $1::interval`,
			[]any{jumpTolerance, txn.ClockSkew},
		},
		// The expiry does not change, because the participant knows it.
		{
			"questions to participants",
			`UPDATE txsvc.prepared SET due_at = least(due_at - (greatest(prepared_at, asked_at) - now()), expires_at),
				prepared_at = least(prepared_at, now()),
				asked_at = CASE WHEN asked_at > now() THEN now() ELSE asked_at END
			WHERE greatest(prepared_at, asked_at) > now() + $1::interval`,
			[]any{jumpTolerance},
		},
		{
			"changes of accepted queues",
			`UPDATE txsvc.topic_queues
				SET in_use_from = now() + $1::interval
				WHERE in_use_from > now() + $1::interval + $2::interval`,
			[]any{timing.AcceptPause, jumpTolerance},
		},
	}
}
