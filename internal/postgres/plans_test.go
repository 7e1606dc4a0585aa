//go:build full || long

package postgres_test

import (
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// many is the number of delivered rows next to the few that the statements
// need. If PostgreSQL chooses to read a table of this size completely, it also
// would for ten million rows, because all costs grow alike.
const many = 50_000

// insertMany inserts $1 tracked rows in random order of created_at. $2 is the
// UNIQ_KEY prefix of their process.
const insertMany = `INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker,
	queue_id, selector, reason,
		uniq_key, commit_log_offset, queue_offset, created_at, decided_at)
	SELECT 'old-' || n, 'orders', 'committed', 'tracked', 'k' || n % 1000, 't', '', 'broker-a', 0, '', '',
		$2 || to_char(n, 'FM000000000000'), 1, 1,
		now() - interval '1 hour' + n * interval '1 ms', now() - interval '1 hour'
	FROM generate_series(1, $1::int) AS n
	ORDER BY md5(n::text)`

// smallCache makes PostgreSQL expect a disk read for each row that an index
// finds, as in a table that is larger than memory.
const smallCache = `DO $$ BEGIN
	EXECUTE format('ALTER DATABASE %I SET effective_cache_size = 1', current_database());
END $$`

// statistics has SQL to run before and after the table is filled, which gives
// PostgreSQL's planner right or misleading statistics.
var statistics = map[string]struct{ before, after string }{
	"right":            {``, `ANALYZE txsvc.transactions`},
	"of a small table": {`ANALYZE txsvc.transactions`, ``},
	"of a time when most waited": {
		``,
		`UPDATE txsvc.transactions SET delivery = 'pending', lease_until = 'infinity';
		ANALYZE txsvc.transactions;
		UPDATE txsvc.transactions SET delivery = 'tracked', lease_until = NULL`,
	},
	"of a table without old rows": {
		``,
		`ANALYZE txsvc.transactions; UPDATE txsvc.transactions SET created_at = created_at + interval '50 min'`,
	},
}

// TestNothingReadsTheWholeTable runs all recurring statements on a large table,
// with each of these statistics, and checks how many rows they read.
func TestNothingReadsTheWholeTable(t *testing.T) {
	for name, tc := range statistics {
		t.Run(name, func(t *testing.T) {
			e := pgtest.New(t, pgtest.WithTables(smallCache))
			e.Exec(`ALTER TABLE txsvc.transactions SET (autovacuum_enabled = off)`)

			const prefix = "0A000001000199999999"
			if tc.before != "" {
				e.Exec(tc.before)
			}
			e.Exec(insertMany, many, prefix)
			if tc.after != "" {
				e.Exec(tc.after)
			}

			e.Exec(`INSERT INTO txsvc.producers (prefix, seen_at, visible_before, passed_before,
				exceptions, ended_before, ceiling)
				SELECT $1, now() - interval '1 min', at - interval '30 ms', at - interval '10 ms',
					ARRAY[at - interval '30 ms'], at, at + interval '2 s'
				FROM (SELECT max(created_at) AS at FROM txsvc.transactions) AS m`, prefix)

			ctx := t.Context()
			db := watermarks.In(e.Store.DB)
			lease := txn.Lease{ID: "old-1", Epoch: 7}
			calls := []struct {
				name string
				call func() error
			}{
				{"counting what is pending", func() error { _, err := e.Store.Table.Pending(ctx); return err }},
				{"forgetting processes", func() error { return db.Forget(ctx, "other") }},
				{"finding a row", func() error { _, err := e.Store.Find(ctx, "old-5"); return err }},
				{"looking up ids", func() error {
					_, err := e.Store.KnownIDs(ctx, []string{"old-5", "new", "0123456789ABCDEF0123456789ABCDEF"})
					return err
				}},
				{"checking an id", func() error {
					check, args := rows.RequireNewID("0123456789ABCDEF0123456789ABCDEF", false)
					_, err := e.Pool.Exec(ctx, check, args...)
					return err
				}},
				{"claiming", func() error { _, err := e.Store.ClaimDue(ctx, []string{"broker-a"}, 500); return err }},
				{
					"claiming for a check-back",
					func() error { _, _, err := e.Store.ClaimOne(ctx, "old-5", "other"); return err },
				},
				{
					"claiming for the outbox",
					func() error { _, err := e.Store.ClaimOutbox(ctx, "broker-a", "t", 500); return err },
				},
				{"claiming ordered keys", func() error {
					_, err := e.Store.ClaimKeys(ctx, "t", []string{"k1", "k2"}, []string{"broker-a"}, 500)
					return err
				}},
				{
					"looking for ordered keys",
					func() error { _, err := e.Store.KeyHeads(ctx, "t", "", []string{"broker-a"}, 500); return err },
				},
				{"looking for groups", func() error { _, err := e.Store.Groups(ctx); return err }},
				{"checking for idleness", func() error { _, err := e.Store.Idle(ctx); return err }},
				{"recording why rows wait", func() error { return e.Store.SetPendingReason(ctx, "broker-a", "why", 500) }},
				{
					"removing old reasons",
					func() error { _, err := e.Store.ClearPendingReason(ctx, "broker-a", "why", 500); return err },
				},
				{
					"looking for parked messages",
					func() error { _, _, err := e.Store.RedeliverMany(ctx, txn.Redelivery{Limit: 10}); return err },
				},
				{
					"listing parked messages",
					func() error { _, err := e.Store.List(ctx, txn.Filter{Parked: new(true)}, 50, nil); return err },
				},
				{"renewing", func() error { _, _, err := e.Store.Renew(ctx, lease); return err }},
				{"giving back", func() error { return e.Store.GiveBack(ctx, []txn.Lease{lease}, 0, "") }},
				{"marking", func() error {
					e.Store.MarkDelivered("old-2", time.Now(), false)
					return e.Store.FlushMarks(ctx)
				}},
				{"looking at the clock", func() error { return e.Store.Clock.Check(ctx) }},
				{"handing over after lost commits", func() error {
					_, err := db.HandOverSince(ctx, "other", time.Now().Add(-time.Second), time.Now())
					return err
				}},
				{"adopting", func() error { _, err := db.Adopt(ctx, prefix); return err }},
			}

			for _, c := range calls {
				before := read(e)
				for range 7 { // from the sixth call on, PostgreSQL may use a generic plan
					if err := c.call(); err != nil {
						t.Errorf("%s: %v", c.name, err)
					}
				}
				if got := read(e) - before; got > many/10 {
					t.Errorf("%s: read %d rows of %d in seven calls", c.name, got, many)
				}
			}

			if n := e.Count(`txsvc.transactions WHERE delivery = 'pending'`); n != 12 {
				t.Errorf("%d rows were adopted, want 11 from the watermark on and an exception", n)
			}
		})
	}
}

// read returns how many rows of the table all sessions have read.
func read(e *pgtest.Env) int {
	e.T.Helper()
	return e.Statistic(`SELECT seq_tup_read + coalesce(idx_tup_fetch, 0)
		FROM pg_stat_user_tables
		WHERE relid = 'txsvc.transactions'::regclass`)
}
