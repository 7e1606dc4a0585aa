package losses_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
)

// Without its body, the row would be sent as the message "null".
func TestRowThatDroppedItsBodyIsNotResent(t *testing.T) {
	t.Parallel()
	e := setup(t)
	sentRows(e.Env, `VALUES ('lost', 'k', 'delivered', 'x', 1, 1)`)
	rows := e.sent(txn.SentQuery{})

	e.Exec(`UPDATE txsvc.transactions SET body = NULL, drops_body = true`)
	if n := e.resend(rows); len(rows) != 1 || n != 0 {
		t.Errorf("got %d of %d rows resent, want 0 of 1", n, len(rows))
	}
}

// A lease from before the repair must not act on the resent row.
func TestResendEndsOldLeases(t *testing.T) {
	t.Parallel()
	e := setup(t)
	sentRows(e.Env, `VALUES ('lost', 'k', 'delivered', 'x', 1, 1)`)
	rows := e.sent(txn.SentQuery{})
	e.resend(rows)

	e.must(e.Store.Park(t.Context(), txn.Lease{ID: "lost", Epoch: rows[0].Epoch}, "late"))
	if got := e.claim(); len(got) != 1 {
		t.Errorf("got %d claims, want 1: the old holder has parked the row", len(got))
	}
}

// A master that returns may have the messages that its slave lacked, so the next
// holder has to look for them.
func TestResentRowIsInDoubtForTheNextRun(t *testing.T) {
	t.Parallel()
	e := setup(t)
	sentRows(e.Env, `VALUES ('earlier', 'k', 'delivered', 'x', 1, 1), ('later', 'k', 'delivered', 'x', 2, 2)`)
	rows := e.sent(txn.SentQuery{})

	e.resend(rows[:1])
	noticedAt := e.now()
	e.resend(rows[1:])

	_, err := e.Store.ResentIDs(t.Context(), broker, noticedAt)
	e.must(err)

	got := make(map[string]bool)
	for _, c := range e.claim() {
		got[c.Lease.ID] = c.IsInDoubt()
	}
	if diff := cmp.Diff(map[string]bool{"earlier": true, "later": false}, got); diff != "" {
		t.Errorf("in doubt (-want +got)\n%s", diff)
	}
}

// Each row has a topic with its own name.
func TestPendingQueues(t *testing.T) {
	t.Parallel()
	e := setup(t)
	sentRows(e.Env, `SELECT id, 'k', 'delivered', 'x', 1, 1
		FROM unnest('{claimed, delivered, elsewhere, half, later, lost, unsent}'::text[]) AS id`)
	e.Exec(`UPDATE txsvc.transactions SET topic = id;
		UPDATE txsvc.transactions SET delivery = 'pending', delivered_at = NULL, lease_until = now()
			WHERE id NOT IN ('delivered', 'lost');
		UPDATE txsvc.transactions SET outbox = true, commit_log_offset = -1, queue_offset = -1
			WHERE id IN ('claimed', 'unsent');
		UPDATE txsvc.transactions SET attempts = 1 WHERE id = 'claimed';
		UPDATE txsvc.transactions SET broker = 'broker-b' WHERE id = 'elsewhere';
		UPDATE txsvc.transactions SET decided_at = now() WHERE id = 'later'`)
	e.resend(e.sent(txn.SentQuery{Reconciliation: txn.Reconciliation{Topic: "lost"}}))

	got, err := e.Store.PendingQueues(t.Context(), broker, e.now().Add(-time.Hour))
	e.must(err)
	slices.SortFunc(got, func(a, b txn.PendingQueue) int { return strings.Compare(a.Topic, b.Topic) })

	want := []txn.PendingQueue{{Topic: "claimed", InDoubt: true}, {Topic: "half", InDoubt: true}, {Topic: "lost", Lost: true}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}
