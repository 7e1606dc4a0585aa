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

// A copy must not raise alerts for its original's dead letters, or wait for their brokers.
func TestDetachForgetsDeadLetters(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	up(t, s.url, migrations.Core)
	execSQL(t, s.url, `INSERT INTO txsvc.dead_letter_queues VALUES ('billing', 'a', 0, 1);
		INSERT INTO txsvc.dead_letters VALUES ('billing', 'a', 0, now(), 't', 'id', '', '', '', '', '{}', 17)`)

	if err := migrations.Detach(t.Context(), s.url, func(string) {}, func(migrations.Copy) error { return nil }); err != nil {
		t.Fatal(err)
	}

	execSQL(t, s.url, `DO $$ BEGIN
		ASSERT NOT EXISTS (TABLE txsvc.dead_letter_queues), 'the copy has queues of dead letters';
		ASSERT NOT EXISTS (TABLE txsvc.dead_letters), 'the copy has dead letters'; END $$`)
}
