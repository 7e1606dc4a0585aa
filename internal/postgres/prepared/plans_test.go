package prepared_test

import (
	"fmt"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
)

// TestDecisionsKeepTheirPlans: a plan that was made for empty tables is used
// again, and reads only the decided rows when many others are prepared.
func TestDecisionsKeepTheirPlans(t *testing.T) {
	const decisions, others = 10, 2000

	s := newSetup(t)
	commit := func(name string) {
		for i := range decisions {
			id := fmt.Sprint(name, i)
			s.prepare(id)
			if got := s.take(txn.DecisionCommit, id); len(got) != 1 {
				t.Fatalf("%s: got %d decided rows, want 1", id, len(got))
			}
		}
	}
	read := func() int {
		return s.Statistic(`SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = 'txsvc')
			+ (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = 'txsvc')`)
	}

	s.Exec(`VACUUM ANALYZE txsvc.transactions, txsvc.prepared`)
	commit("early-")

	s.Exec(`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker, queue_id,
			selector, reason, uniq_key, commit_log_offset, queue_offset, body, created_at)
		SELECT 'other-' || n, kind, 'prepared', 'none', shard_key, topic, tag, broker, queue_id,
			selector, reason, upper(md5(n::text)), 1, 1, body, created_at
		FROM txsvc.transactions, generate_series(1, $1::int) AS n WHERE id = 'early-0'`, others)
	s.Exec(`INSERT INTO txsvc.prepared (id, kind, due_at)
		SELECT id, kind, now() FROM txsvc.transactions WHERE state = 'prepared'`)

	var plans int
	for _, conn := range append(s.Pool.AcquireAllIdle(t.Context()), s.Side.AcquireAllIdle(t.Context())...) {
		var generic, custom int
		err := conn.QueryRow(t.Context(), `SELECT coalesce(sum(generic_plans), 0), coalesce(sum(custom_plans), 0)
			FROM pg_prepared_statements WHERE statement ~ 'p[.]prepared_at FROM|WITH[ ]locked'`).Scan(&generic, &custom)
		conn.Release()
		if err != nil || custom > 0 {
			t.Errorf("got %d plans for single calls, %v; want none", custom, err)
		}
		plans += generic
	}
	if plans != 2*decisions {
		t.Errorf("%d calls have used a stored plan, want %d", plans, 2*decisions)
	}

	before := read()
	commit("late-")
	if got := read() - before; got >= others {
		t.Errorf("%d decisions have read %d rows, want fewer than the %d others", decisions, got, others)
	}
}
