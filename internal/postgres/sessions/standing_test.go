package sessions_test

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// Only a subscription to a table that the service writes makes it passive.
func TestSubscribedTables(t *testing.T) {
	t.Parallel()

	for table, want := range map[string]bool{"api_keys": false, "publishers": false, "transactions": true} {
		e := pgtest.New(t)
		e.Exec(`INSERT INTO pg_subscription_rel VALUES (1, $1::text::regclass, 'r')`, "txsvc."+table)

		if err := e.Store.Pool().WhyPassive(t.Context()); (err != nil) != want {
			t.Errorf("%s: got %v, want passive: %t", table, err, want)
		}
	}
}
