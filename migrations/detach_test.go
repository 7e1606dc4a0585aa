package migrations_test

import (
	"testing"

	"github.com/txsvc/txsvc/migrations"
)

// A copy must not compare its brokers' offsets with those of its original.
func TestDetachForgetsReceipts(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	up(t, s.url, migrations.Core)
	execSQL(t, s.url, `INSERT INTO txsvc.receipts VALUES ('a', 'run', now(), 't', 0, 5, now())`)

	if err := migrations.Detach(t.Context(), s.url, func(string) {}, func(migrations.Copy) error { return nil }); err != nil {
		t.Fatal(err)
	}

	execSQL(t, s.url, `DO $$ BEGIN ASSERT NOT EXISTS (TABLE txsvc.receipts), 'the copy has receipts'; END $$`)
}
