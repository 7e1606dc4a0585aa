package sqltext

import (
	"context"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// countingFunctions stand in for those of txsvc, and count their calls.
const countingFunctions = `CREATE SCHEMA txsvc; SET search_path = public, txsvc;
	CREATE TABLE calls (); CREATE TABLE t (id int PRIMARY KEY, told int); CREATE TABLE told (id int);
	INSERT INTO t VALUES (1, 1); INSERT INTO told VALUES (1);
	CREATE FUNCTION txsvc.publish() RETURNS int LANGUAGE sql AS 'INSERT INTO calls DEFAULT VALUES RETURNING 1';
	CREATE FUNCTION txsvc.schedule() RETURNS int LANGUAGE sql AS 'SELECT txsvc.publish()';
	CREATE FUNCTION txsvc.cancel() RETURNS int LANGUAGE sql AS 'SELECT txsvc.publish()'`

// In these statements, TOLD is a query that publishes, and MADE one that inserts.
var withShorthands = strings.NewReplacer(
	"TOLD", "told as (select txsvc.publish() as id)",
	"MADE", "made as (insert into t values (2) returning id)")

var skipping = []string{
	`with MADE, told as (select txsvc.publish() from made) select id from made`,
	`with a as (select txsvc.schedule()) select 1`,
	`with a as (select * from txsvc.cancel()) select 1`,
	`with a as (values (publish())) select 1`,
	`WITH A (N) AS MATERIALIZED (SELECT TXSVC . /* ; */ PUBLISH ()) SELECT 1`,
	`with "A" as not materialized (select "txsvc"."publish"()), a as (select 1) select from A`,
	`with TOLD, b as (table told), c as (select from b) select 1`,
	`with TOLD insert into told values (2)`,
	`with TOLD update told set id = 2`,
	`with TOLD delete from told`,
	`with TOLD select id, told, 'from told' from t as told order by id, told -- from told`,
	`with TOLD select told.id from public.told`,
	`with TOLD select from t where id is not distinct from told group by id, told`,
	`with TOLD select substring('a' from told), (id, told) from t join t as u using (id, told)`,
	`with TOLD insert into t select from t where false on conflict (id) do update set id = 1, told = 2`,
	`with a as (select from told), TOLD select from a`,
	`with TOLD select from (with told as (select 1) select from told) as s`,
	`select from (with TOLD select 1) as s, told`,
	`with a as (with TOLD select 1) select from a`,
	`with a as (with TOLD select from told) select 1`,
	`with a as (with TOLD insert into t values (2)) select 1`,
	`insert into t with TOLD select 2`,
	`(with TOLD select 1) union select 2`,
	`with recursive a as (select txsvc.publish() as n union select n from a) select 1`,
	`with recursive a (n, m) as (select 1, 1 union select n, m from a) cycle n, m set c using p, TOLD table a`,
}

var calling = []string{
	`with MADE select id, txsvc.publish() from made`,
	`with a as (insert into t values (2) returning txsvc.publish()) select 1`,
	`with a as (update t set told = txsvc.publish()) select 1`,
	`with TOLD, a as (delete from t using told) select 1`,
	`with a as (with TOLD insert into t select id + 1 from told) select 1`,
	`with TOLD, b as (table told), c as (select from b) select from c`,
	`with MADE, TOLD select id, (select count(*) from told) from made`,
	`with MADE, TOLD select from made, "told"`,
	`with MADE, TOLD select from made join t on case when true then true end, Told`,
	`with TOLD select from t left join told on true`,
	`with TOLD select from ((told cross join t))`,
	`with TOLD select from only (told)`,
	`with TOLD select from (values (1), (2)) as v, unnest(array[1, 2]) with ordinality as u (n), told`,
	`with TOLD select from t, lateral (select from told) as s`,
	`with TOLD select 1 as distinct from told`,
	`with TOLD select t.id as where from t, told`,
	`with TOLD select 1 where 1 in (table told)`,
	`with TOLD select 1 union all (select id from told)`,
	`with TOLD update t set told = 2 from told`,
	`with TOLD insert into t values (2) returning (select id from told)`,
	`with TOLD select from (with told as (select from told) select from told) as s`,
	`with recursive a as (select from told), TOLD select from a`,
	`with "Ä""" as (select txsvc.publish()), "Äb" as (select from "Ä""") select from ÄB`,
	`with U&"t\006Fld" as (select txsvc.publish()) select from told`,
	`with unread as (select 'txsvc.publish()' as publish from t as schedule (n)) select txsvc.publish()`,
	`with cancel (n) as (select 1), TOLD table told`,
}

// countingDatabase returns a connection to a database with countingFunctions.
func countingDatabase(t *testing.T) *pgx.Conn {
	t.Helper()

	conn, err := pgx.Connect(t.Context(), stacktest.NewDatabase(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	if _, err := conn.Exec(t.Context(), countingFunctions); err != nil {
		t.Fatal(err)
	}

	return conn
}

// countCalls returns the number of calls that a statement makes.
func countCalls(t *testing.T, conn *pgx.Conn, sql string) int64 {
	t.Helper()

	results, err := conn.PgConn().Exec(t.Context(), "BEGIN; "+sql+"\n; TABLE calls; ROLLBACK").ReadAll()
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return results[2].CommandTag.RowsAffected()
}

// Parse refuses a statement if and only if PostgreSQL skips its call.
func TestSkippedCallsAgreeWithPostgres(t *testing.T) {
	conn := countingDatabase(t)

	for want, statements := range map[bool][]string{true: skipping, false: calling} {
		for _, sql := range statements {
			sql = withShorthands.Replace(sql)

			if skipped := countCalls(t, conn, sql) == 0; skipped != want {
				t.Errorf("%s: got skipped = %t from PostgreSQL, want %t", sql, skipped, want)
			}

			_, err := Parse(sql)
			if (err != nil) != want || err != nil && !strings.Contains(err.Error(), "would never be called") {
				t.Errorf("%s: got %v, want refused = %t", sql, err, want)
			}
		}
	}
}

// In these statements, EACH stands for queries that publish for three new rows.
const eachRow = `made as (insert into t values (2), (3), (4) returning id),
	told as (select txsvc.publish() as id from made)`

var stoppingEarly = []string{
	`with EACH select id from made where exists (select from told)`,
	`with EACH select count(*) from made where not exists (table told)`,
	`with EACH select exists (select from told where id is not null)`,
	`with EACH select from t where id = 1 and id in (select id from told)`,
	`with EACH select from t where t.id = any (select id from told) and id = 1`,
	`with EACH select id from told limit 1`,
	`with EACH table told fetch first 2 rows only`,
	`with EACH select (select id from told limit 1) from made order by made.id`,
	`with EACH select (select count(*) from made) from told limit 1`,
	`with EACH select from (select from told) as s limit 1`,
	`with EACH select count(*) from (select from told limit 1) as s`,
	`with EACH, b as (table told) select exists (table b)`,
	`with EACH, b as (insert into t select 9 from told limit 1) select 1`,
	`with EACH, unread as (table told) select exists (table told)`,
	`with a as (select txsvc.schedule() from generate_series(1, 3)) select exists (table a)`,
	`with a as (select txsvc.cancel(), count(*) from generate_series(1, 3) n group by n) table a limit 1`,
}

var readingToTheEnd = []string{
	`with EACH select from told where exists (select from told)`,
	`with EACH select coalesce(sum(id), 0) from told limit 1`,
	`with EACH select exists (select jsonb_agg(id) from told)`,
	`with EACH select from t where id in (select count(*) - 2 from told)`,
	`with EACH select 1 where 1 in (select id from told)`,
	`with EACH select id in (select id from told) from t`,
	`with EACH select id from made where id not in (select id from told)`,
	`with EACH select not exists (select from told where id is null)`,
	`with EACH select id from told order by id limit 1`,
	`with EACH select id from told group by id limit 1`,
	`with EACH select distinct id from told limit 1`,
	`with EACH select id from told union select 2 limit 1`,
	`with EACH select last_value(id) over () from told limit 1`,
	`with EACH select id from told limit all`,
	`with EACH select s.limit from (select id as limit from told) as s`,
	`with EACH select array(select id from told) from made limit 1`,
	`with EACH select from (select max(id) from told) as s limit 1`,
	`with EACH select (select id from made limit 1) from told`,
	`with EACH, b as (select id from made limit 1) select from told, b`,
	`with EACH, b as (select count(*) from told) select exists (table b)`,
	`with EACH, b as (insert into told select id from told returning id) table b limit 1`,
	`with a as (insert into t select generate_series(2, 4) from t returning txsvc.publish()) table a limit 1`,
	`with a as (select count(txsvc.publish()) from generate_series(1, 3)) select exists (table a)`,
	`with a as (select publish(), publish(), publish() is distinct from 1) select exists (table a)`,
	`with a as (select publish(), publish(), publish() from generate_series(1, 3) limit 1) table a limit 1`,
	`with a as (select * from publish()), b as (select publish(), publish()) select from a, b limit 1`,
}

// Parse refuses a statement if PostgreSQL makes only some of its three calls.
func TestStoppedCallsAgreeWithPostgres(t *testing.T) {
	conn := countingDatabase(t)

	for want, statements := range map[bool][]string{true: stoppingEarly, false: readingToTheEnd} {
		for _, sql := range statements {
			sql = strings.Replace(sql, "EACH", eachRow, 1)

			if calls := countCalls(t, conn, sql); (calls < 3) != want {
				t.Errorf("%s: got %d of 3 calls from PostgreSQL, want stopped = %t", sql, calls, want)
			}

			_, err := Parse(sql)
			if (err != nil) != want || err != nil && !strings.Contains(err.Error(), "for only some rows") {
				t.Errorf("%s: got %v, want refused = %t", sql, err, want)
			}
		}
	}
}

func TestSkippedCallHasItsPlace(t *testing.T) {
	_, err := Parse("select @id;\nwith told as (select txsvc.publish('t', @id, 'x')) select 1")

	const want = "line 2, column 22: txsvc.publish would never be called, because PostgreSQL skips the WITH query " +
		"told, which the statement does not read; make the call in the main query, or in the RETURNING of a change"
	if err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestTables(t *testing.T) {
	for sql, want := range map[string]string{
		`insert into a.b (id) select id from c, f(d) join "E" on true`:                               "INSERT a.b, SELECT c, SELECT E",
		`with w as (delete from only a using b) update c set n = 1 from w`:                           "UPDATE c, DELETE a, SELECT b",
		`with unread as (table a) select from b for update of b`:                                     "SELECT b",
		`with s as (table a) merge into b using s on true when matched then update set n = 1, m = 2`: "SELECT a",
	} {
		var got []string
		for _, table := range (Statement{Text: sql}).Tables() {
			got = append(got, table.Right+" "+strings.Join(table.Name, "."))
		}
		if diff := cmp.Diff(want, strings.Join(got, ", ")); diff != "" {
			t.Errorf("%s: (-want +got)\n%s", sql, diff)
		}
	}
}
