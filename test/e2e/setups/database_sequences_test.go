package setups

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestReadyAfterSequencesAdvance: a logical subscription copies rows, but not
// sequences. A replica that takes over says "ready" only after it has advanced them.
func TestReadyAfterSequencesAdvance(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Exec(`INSERT INTO pg_subscription_rel VALUES (1, 'txsvc.transactions'::regclass, 'r');
		INSERT INTO txsvc.audit (id, request_id, remote, action, outcome) OVERRIDING SYSTEM VALUE
			VALUES (5000, 'copied', 'local', 'redeliver', 'done')`)

	s := e.Start()
	s.AwaitNotReady("logical subscriber")

	// While this transaction has txsvc's lock on the sequences, the replica cannot advance them.
	blocker, err := e.DB.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = blocker.Rollback(t.Context()) }()
	if _, err := blocker.Exec(t.Context(), `SELECT pg_advisory_xact_lock(7041776029514)`); err != nil {
		t.Fatal(err)
	}

	e.Exec(`DELETE FROM pg_subscription_rel`)
	s.AwaitNotReady("has not checked its sequences")

	if err := blocker.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Ready()
	if got := e.Value(`SELECT last_value FROM txsvc.audit_id_seq`); got <= 5000 {
		t.Errorf("got the sequence at %d, want it above the copied row", got)
	}
}
