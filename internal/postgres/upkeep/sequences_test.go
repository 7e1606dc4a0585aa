package upkeep_test

import (
	"log/slog"
	"slices"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// numbers has the columns that use a sequence, by its name. A new sequence of
// the schema has to be added here and in the package.
var numbers = map[string]string{
	"txsvc.seq": `greatest(
		(SELECT max(seq) FROM txsvc.transactions), (SELECT max(seq) FROM txsvc.published))`,
	"txsvc.audit_id_seq":           `max(id) FROM txsvc.audit`,
	"txsvc.history_n_seq":          `max(n) FROM txsvc.history`,
	"txsvc.migrations_core_id_seq": `max(id) FROM txsvc.migrations_core`,
}

// fill inserts rows into all tables that use a sequence.
func fill(e *pgtest.Env) {
	e.Exec(`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker,
		queue_id, selector, reason,
			uniq_key, commit_log_offset, queue_offset, created_at, decided_at, lease_until, outbox, ordered, seq)
		SELECT 'tx-' || n, 'orders', 'committed', 'pending', 'k', 't', '', 'broker-a', 0, '', '', n, -1,
			-1, now(), now(), now(), true, true, nextval('txsvc.seq')
		FROM generate_series(1, 50) AS n;
		INSERT INTO txsvc.published (topic, seq, uniq_key, reserved, ordered, shard_key, body, created_at)
			SELECT 't', nextval('txsvc.seq'), n, false, true, 'k', '', now() FROM generate_series(1, 5) AS n;
		INSERT INTO txsvc.audit (request_id, remote, action, outcome)
		SELECT '', '', '', 'done' FROM generate_series(1, 50);
		INSERT INTO txsvc.history (transaction_id, event)
		SELECT 'tx-' || n, 'delivered'
		FROM generate_series(1, 50) AS n`)
}

// TestAfterAReplication: a server has the rows of another one, but its
// sequences start again. New rows still get higher numbers, even if the server
// takes over while the service runs, and several processes notice it.
func TestAfterAReplication(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)

	names := pgtest.Value[[]string](e, `SELECT array_agg(schemaname || '.' || sequencename) FROM pg_sequences
		WHERE schemaname = 'txsvc' AND sequencename NOT IN ('migrations_example_id_seq', 'revivals')`)
	isUnknown := func(name string) bool { return numbers[name] == "" }
	if len(names) != len(numbers) || slices.ContainsFunc(names, isUnknown) {
		t.Fatalf("got the sequences %q: the package has to know each of them", names)
	}

	fill(e)
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	keepers := []*upkeep.Sequences{
		upkeep.NewSequences(e.Store.DB, log),
		upkeep.NewSequences(e.NewReplicaStore().DB, log),
	}
	look := func() {
		t.Helper()
		var wg sync.WaitGroup
		for _, k := range keepers {
			wg.Go(func() {
				if err := k.Check(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	}

	look()
	for name, column := range numbers {
		got := pgtest.Value[int](e, `SELECT last_value FROM `+name)
		if want := pgtest.Value[int](e, `SELECT `+column); got != want {
			t.Errorf("%s: got %d, although nothing was behind, want %d", name, got, want)
		}
	}

	for _, when := range []string{"while the service runs", "and once more"} {
		for name := range numbers {
			e.Exec(`ALTER SEQUENCE ` + name + ` RESTART`)
		}
		look()
		for name, column := range numbers {
			highest := pgtest.Value[int](e, `SELECT `+column)
			if got := pgtest.Value[int](e, `SELECT nextval('`+name+`')`); got <= highest {
				t.Errorf("%s, %s: got %d, want more than %d", when, name, got, highest)
			}
		}
	}
}
