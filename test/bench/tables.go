package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// tablesOfAll creates the tables of contenders that do not use notesTable.
const tablesOfAll = `
create schema bench;
create table bench.plain_tx (id text primary key, shard_key text not null, body bytea not null,
  at timestamptz not null default now());
create schema bench_strict;
create table bench_strict.orders (like public.orders including all);
create table bench_strict.order_items (like public.order_items including all,
  foreign key (order_id) references bench_strict.orders (id) on delete cascade);

-- Most real databases have functions like these, which no request calls.
create function bench.next_number() returns int language sql as $$ /* create a number */ select 1 $$;
create function bench.add_archive(name text) returns void language plpgsql as $$
begin
  execute format('create table bench.%I (like bench.plain_tx)', name);
end $$;
`

// notesTable creates the table for the business changes of one contender, whose
// name is a part of the table's name.
const notesTable = `create table bench.%s_notes (id text primary key, shard_key text not null,
  n int not null check (n >= 0), seq bigserial, at timestamptz not null default clock_timestamp());
`

// makeTables creates all tables except those of the service.
func makeTables(ctx context.Context, db *pgx.Conn, contenders []*contender) error {
	var sql strings.Builder
	sql.WriteString(tablesOfAll)
	for _, c := range contenders {
		if strings.HasPrefix(c.table, "bench.") {
			fmt.Fprintf(&sql, notesTable, c.name)
		}
		sql.WriteString(c.tables)
	}

	if _, err := db.Exec(ctx, sql.String()); err != nil {
		return fmt.Errorf("making the contenders' tables: %w", err)
	}
	return nil
}

// insertOldRows inserts rows whose messages have been visible for a long time. Its
// parameters are the first and the last number, and the age of the rows.
const insertOldRows = `insert into txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker, queue_id,
    selector, reason, uniq_key, commit_log_offset, queue_offset, body, result, created_at, decided_at)
  select '00000000-0000-7000-8000-' || lpad(n::text, 12, '0'), 'note.past', 'committed', 'tracked',
    'customer-' || n % 10000, 'bench-past', '', 'broker-a', n % 8,
    'hash', 'fnv1a64(shard_key) mod 8 = 3', 'FFFFFFFFFFFFFFFFFFFF' || lpad(n::text, 12, '0'), n, n,
    convert_to(repeat('x', 100), 'UTF8'), '{"seq": 1}', at, at
  from generate_series($1::int, $2::int) as n,
    lateral (select now() - $3::interval + n * interval '1 microsecond' as at) as t`

// fill inserts old rows into the service's table. It creates the indexes
// afterwards, which is faster.
func (b *bench) fill(ctx context.Context) error {
	if b.Rows == 0 {
		return nil
	}
	logf("making %d rows", b.Rows)

	var failed error
	do := func(sql string, args ...any) {
		if failed == nil {
			_, failed = b.db.Exec(ctx, sql, args...)
		}
	}

	const indexes = "update pg_index set indisready = $1, indisvalid = $1 where indrelid = 'txsvc.transactions'::regclass"
	do("set statement_timeout = 0; set synchronous_commit = off; set maintenance_work_mem = '1GB'")
	do(indexes, false)

	const step = 500_000
	for first := 1; first <= b.Rows; first += step {
		do(insertOldRows, first, min(first+step-1, b.Rows), b.RowsAge)
	}

	do(indexes, true)
	do("reindex table txsvc.transactions")
	do("vacuum analyze txsvc.transactions")
	do("reset synchronous_commit") // the report reads the server's settings on this connection
	if failed != nil {
		return fmt.Errorf("making rows: %w", failed)
	}

	return nil
}
