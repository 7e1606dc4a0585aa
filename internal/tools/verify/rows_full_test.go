//go:build full || long

package verify

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestDatabaseIsLookedAt(t *testing.T) {
	t.Parallel()

	if _, err := openDatabase(t.Context(), "postgres://u:hunter2@h:x/", "v-test-", time.Second); err == nil ||
		err.Error() != "the database URL is not valid: invalid port" {
		t.Errorf("a bad URL: got %v", err)
	}

	_, err := openDatabase(t.Context(), stacktest.NewDatabase(t), "v-test-", time.Second)
	if err == nil || err.Error() != "the database has no table txsvc.transactions: is it the one that the service uses?" {
		t.Errorf("an empty database: got %v", err)
	}
}
