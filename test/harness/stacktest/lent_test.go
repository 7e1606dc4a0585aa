//go:build full || long

package stacktest_test

import (
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// After a test has broken a stack, the next test gets it repaired and without
// the first test's database. If the first test has failed, the stack is not
// lent again.
func TestLent(t *testing.T) {
	o := devstack.Options{
		BrokerConfig:    map[string]string{"transactionCheckMax": "7"},
		PostgresVersion: devstack.PostgresVersion,
	}

	var first *devstack.Stack
	t.Run("broken", func(t *testing.T) {
		var database string
		first, database = stacktest.Lent(t, o)
		if _, err := connect(t, database).Exec(t.Context(), "create table left_behind ()"); err != nil {
			t.Fatal(err)
		}

		first.Postgres().Kill()
		first.Namesrv().Pause()
		first.Broker(0).Kill()
	})

	t.Run("whole", func(t *testing.T) {
		again, other := stacktest.Lent(t, o)
		if again != first {
			t.Fatalf("got the stack %p, want the same one as before, %p", again, first)
		}

		if out, err := again.MQAdmin(t.Context(), "clusterList"); err != nil || again.Broker(0).PID() == 0 {
			t.Errorf("got %q, %v, want a broker that runs", out, err)
		}

		var gone bool
		err := connect(t, other).QueryRow(t.Context(), "select to_regclass('left_behind') is null").Scan(&gone)
		if err != nil || !gone {
			t.Errorf("got %t, %v, want the first test's table gone", gone, err)
		}
	})
}
