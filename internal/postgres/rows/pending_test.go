package rows_test

import (
	"fmt"
	"testing"

	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// The count reads each recent row once, however many replicas could have written it.
func TestIdleReplicasAddNoReads(t *testing.T) {
	t.Parallel()
	const unconfirmed = 20
	const fetched = `SELECT idx_tup_fetch + seq_tup_read FROM pg_stat_user_tables WHERE relname = 'transactions'`

	e := pgtest.New(t)
	for i := range unconfirmed {
		e.CommitOrders(fmt.Sprint("tx-", i))
	}

	readsBeside := func(replicas int) int {
		e.Exec(`INSERT INTO txsvc.producers (prefix, visible_before, passed_before, ceiling)
			SELECT 'idle-' || n, now() - interval '1 h', now() - interval '1 h', now() + interval '1 h'
			FROM generate_series(1, $1::int) AS n
			ON CONFLICT DO NOTHING`, replicas)

		before := e.Statistic(fetched)
		if got, err := e.Store.Pending(t.Context()); err != nil || got.Count != unconfirmed {
			t.Fatalf("got %+v, %v, want %d pending messages", got, err, unconfirmed)
		}
		return e.Statistic(fetched) - before
	}

	few := readsBeside(2)
	if got := readsBeside(20); got > few {
		t.Errorf("got %d reads beside 20 replicas, want at most the %d beside 2", got, few)
	}
}
