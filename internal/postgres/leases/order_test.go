package leases_test

import (
	"testing"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// A key's rows lie in both tables, so no row may pass an earlier published message.
func TestRowsWaitForPublishedMessages(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.standing(2, 1)
	e.Exec(`SELECT txsvc.declare_topic('t', ordered => true);
		SELECT txsvc.publish('t', 'k1', 'between');
		UPDATE txsvc.transactions SET seq = nextval('txsvc.seq') WHERE id = 'k1-2'`)

	if got := inOrder(e.claimKeys(10, "k1")); got != "k1-1" {
		t.Fatalf("got %s, want k1-1", got)
	}
	e.deliver("k1-1")

	claimOne := func() bool {
		t.Helper()
		_, ok, err := e.Store.ClaimOne(t.Context(), "k1-2", "1-2")
		e.must(err)
		return ok
	}
	if claimOne() {
		t.Fatal("a check-back has claimed the row behind the published message")
	}

	e.Exec(`DELETE FROM txsvc.published`)
	if !claimOne() {
		t.Error("the row cannot be claimed although it is the head of its key")
	}
}

// A repair puts a row below the floor of its key. The later rows must wait for it.
func TestClaimKeysSeesRowsBelowOldFloors(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.standing(2, 1)
	e.deliver("k1-1")

	e.Store.SetFloors(postgres.Floors{Rows: postgres.RowFloors{
		Revision: pgtest.Value[string](e.Env, `SELECT txsvc.revision()`),
		Topics:   map[string]int64{"t": pgtest.Value[int64](e.Env, `SELECT seq FROM txsvc.transactions WHERE id = 'k1-1'`)},
	}})
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'pending', delivered_at = NULL, lease_until = now(), body = '{}'
		WHERE id = 'k1-1'`)

	if got := inOrder(e.claimKeys(10, "k1")); got != "k1-1 k1-2" {
		t.Errorf("got %s, want k1-1 k1-2", got)
	}
}
