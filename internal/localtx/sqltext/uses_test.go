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

// Parse refuses a statement if and only if PostgreSQL skips its call.
func TestSkippedCallsAgreeWithPostgres(t *testing.T) {
	conn, err := pgx.Connect(t.Context(), stacktest.NewDatabase(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	if _, err := conn.Exec(t.Context(), countingFunctions); err != nil {
		t.Fatal(err)
	}

	for want, statements := range map[bool][]string{true: skipping, false: calling} {
		for _, sql := range statements {
			sql = withShorthands.Replace(sql)

			script := "BEGIN; " + sql + "\n; TABLE calls; ROLLBACK"
			results, err := conn.PgConn().Exec(t.Context(), script).ReadAll()
			if err != nil {
				t.Fatalf("%s: %v", sql, err)
			}
			if skipped := results[2].CommandTag.RowsAffected() == 0; skipped != want {
				t.Errorf("%s: got skipped = %t from PostgreSQL, want %t", sql, skipped, want)
			}

			_, err = Parse(sql)
			if (err != nil) != want || err != nil && !strings.Contains(err.Error(), "would never be called") {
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
