package migrations_test

import (
	"testing"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/invariants"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// A transaction that was prepared at schema 137 keeps its time of expiry. It is
// rolled back without an answer only if somebody has chosen that time.
func TestExpiryOfWaitingTransactions(t *testing.T) {
	invariants.Waive(t, "the migration reads txsvc.prepared alone", "prepared")
	database := stacktest.NewDatabase(t)
	if err := migrations.UpTo(t.Context(), database, migrations.Core, 137); err != nil {
		t.Fatal(err)
	}

	execSQL(t, database, `INSERT INTO txsvc.prepared (id, kind, expires_at, due_at, answer) VALUES
		('chosen', 'k', now() + '2h', now() + '2h', NULL),
		('default', 'k', now() + '12h', now() + '12h', NULL),
		('not asked yet', 'k', now() + '2h', now() + '30s', NULL),
		('silent', 'k', now() + '2h', now() + '2h', 'the participant did not answer in time')`)

	up(t, database, migrations.Core)

	execSQL(t, database, `DO $$
		DECLARE
			got text := (SELECT string_agg(id || ': ' || expiry_rule, ', ' ORDER BY id)
				FROM txsvc.prepared WHERE expires_at IS NOT NULL);
		BEGIN
			ASSERT got = 'chosen: always, default: if_unknown, not asked yet: if_unknown, silent: if_unknown', got;
		END $$`)
}
