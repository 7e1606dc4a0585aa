package verify

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/invariants"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestRowsOfTheRunAreRead: all rows of the run are read, in several batches,
// and no row of another run.
func TestRowsOfTheRunAreRead(t *testing.T) {
	t.Parallel()
	invariants.Waive(t, "the rows have only the columns that the check reads", "decided_at", "delivered_at", "reservation", "reserved")

	url := stacktest.NewMigrated(t)
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })

	insert := func(first string, count int) {
		_, err := conn.Exec(t.Context(), `INSERT INTO txsvc.transactions (id, kind, state, delivery,
				shard_key, topic, tag, keys, properties, broker, queue_id,
				selector, reason, uniq_key, commit_log_offset, queue_offset, result, created_at, seq)
			SELECT $1 || lpad(n::text, 9, '0'), 'k.one', 'committed',
				CASE WHEN n < 7 THEN 'pending' ELSE 'delivered' END, 's', 'topic', '', ARRAY['a', 'b'],
				'{"verify": "of-1"}', 'broker-a', 3, 'hash', 'r', '', 0, 0, '{"x":1}', now(), n
			FROM generate_series(0, $2::int - 1) n`, first, count)
		if err != nil {
			t.Fatal(err)
		}
	}

	const count = 2*rowBatchSize + 17
	insert("v-test-", count)
	for _, other := range []string{"v-tesu-", "v-test", "v-test1-", "v-tes-", "v-test.", "v-test,", "V-TEST-"} {
		insert(other, 20)
	}

	p := testPlan(t, nil)
	d, err := openDatabase(t.Context(), url, p.prefix, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.close)

	seen := make(map[uint32]int)
	var last *Row
	err = d.scan(t.Context(), func(r *Row) {
		n, ok := p.number(r.ID)
		if !ok {
			t.Errorf("got a row of another run: %s", r.ID)
		}
		seen[n]++
		last = r
	})
	if err != nil || len(seen) != count {
		t.Errorf("got %d rows, %v, want %d", len(seen), err, count)
	}
	for n, times := range seen {
		if times != 1 {
			t.Fatalf("row %d comes %d times", n, times)
		}
	}

	rightSeq := last.Line != nil && *last.Line == count-1
	rightContent := last.Properties[propertyName] == "of-1" && len(last.Keys) == 2 && string(last.Result) == `{"x":1}`
	if !rightSeq || !rightContent {
		t.Errorf("got the last row %+v", last)
	}

	if n, err := d.pending(t.Context()); err != nil || n != 7 {
		t.Errorf("got %d pending, %v, want 7", n, err)
	}

	found := 0
	err = d.find(t.Context(), []string{p.id(1), p.id(2), p.id(count)}, func(*Row) { found++ })
	if err != nil || found != 2 {
		t.Errorf("found %d, %v, want 2", found, err)
	}

	assertChangesAreRead(t, conn, d, p)
}

// assertChangesAreRead checks that a business table is read correctly, whatever its
// collation.
func assertChangesAreRead(t *testing.T, conn *pgx.Conn, d *database, p *plan) {
	t.Helper()

	_, err := conn.Exec(t.Context(), `CREATE TABLE public.things AS SELECT id FROM txsvc.transactions;
		CREATE TABLE public.numbered (id bigint)`)
	if err != nil {
		t.Fatal(err)
	}

	for table, want := range map[string]bool{
		"public.things":   true,
		"things":          true,
		"public.nothing":  false,
		"public.numbered": false,
	} {
		if got, err := d.hasTable(t.Context(), table); err != nil || got != want {
			t.Errorf("table %s: got %t, %v, want %t", table, got, err, want)
		}
	}

	if _, err := d.hasTable(t.Context(), "things; drop table things"); err == nil {
		t.Error("a name that is none is taken")
	}

	var ids []string
	take := func(id string) { ids = append(ids, id) }
	if err := d.readChanges(t.Context(), "public.things", nil, take); err != nil || len(ids) != 2*rowBatchSize+17 {
		t.Errorf("got %d ids, %v, want those of the run", len(ids), err)
	}

	ids = nil
	err = d.readChanges(t.Context(), "things", []string{p.id(3), "x"}, take)
	if err != nil || len(ids) != 1 || ids[0] != p.id(3) {
		t.Errorf("got %v, %v, want %s", ids, err, p.id(3))
	}
}

// The count of pending rows reads no row that a watermark has passed, because a
// long run has millions of them.
func TestPendingSkipsPassedRows(t *testing.T) {
	t.Parallel()
	invariants.Waive(t, "the rows have only the columns that the count reads", "decided_at")

	conn, err := pgx.Connect(t.Context(), stacktest.NewMigrated(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })

	_, err = conn.Exec(t.Context(), `
		INSERT INTO txsvc.producers (prefix, visible_before, ended_before, passed_before, ceiling)
			VALUES (repeat('A', 20), now(), now(), now(), now() + interval '3 s');
		INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker, queue_id,
				selector, reason, uniq_key, commit_log_offset, queue_offset, body, created_at)
			SELECT 'v-' || n, 'k', 'committed', 'tracked', 's', 'topic', '', 'broker-a', 3,
				'hash', 'r', repeat('A', 20) || lpad(n::text, 12, '0'), 0, 0, 'x', now() + (2 - n) * interval '1 ms'
			FROM generate_series(0, 4999) n;
		ANALYZE txsvc.transactions`)
	if err != nil {
		t.Fatal(err)
	}

	var pending int
	var plans []struct {
		Plan struct {
			Buffers int `json:"Shared Hit Blocks"`
		}
	}
	err = errors.Join(conn.QueryRow(t.Context(), countPending, "v-", "v.").Scan(&pending),
		conn.QueryRow(t.Context(), `EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) `+countPending, "v-", "v.").Scan(&plans))
	if err != nil || pending != 3 || plans[0].Plan.Buffers > 50 {
		t.Errorf("got %d pending rows from %+v (%v), want 3 from at most 50 buffers", pending, plans, err)
	}
}
