package pgtest

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/pgrelay"
)

// PgBouncer starts a real PgBouncer in front of the database, and returns its URL.
func PgBouncer(t *testing.T, database, mode string, settings ...string) string {
	t.Helper()
	return PgBouncerWithSetup(t, database, mode, "", settings...)
}

// PgBouncerWithSetup is like PgBouncer, and runs setup in each new session of the server.
func PgBouncerWithSetup(t *testing.T, database, mode, setup string, settings ...string) string {
	t.Helper()

	pooled, stop, err := pgrelay.PgBouncer{Mode: mode, Setup: setup, Settings: settings}.Start(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	stopAtEnd(t, "pgbouncer", stop)

	return pooled
}
