package residue_test

import (
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/localtx/residue"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// leakyCode has functions that can leave anything, and a table whose trigger calls one.
const leakyCode = `CREATE FUNCTION leak(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT 1'; RETURN 1; END $$;
	CREATE FUNCTION leak_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM leak(1); RETURN NEW; END $$;
	CREATE TABLE leaky (n int PRIMARY KEY);
	CREATE TRIGGER t AFTER INSERT OR DELETE ON leaky FOR EACH ROW EXECUTE FUNCTION leak_row();`

// A statement needs a reset only if it can reach code that leaves something.
func TestReach(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)

	const (
		table = `CREATE TABLE mine (n int PRIMARY KEY);`
		event = `CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT 1'; END $$;
			CREATE EVENT TRIGGER on_ddl ON table_rewrite EXECUTE FUNCTION on_ddl();`
	)
	long := strings.Repeat("订单", 12)

	for want, cases := range map[residue.Residue]map[string]string{
		residue.None: {
			"unrelated":        table,
			"foreign key to":   `CREATE TABLE mine (n int REFERENCES leaky ON DELETE CASCADE)`,
			"foreign key from": table + `ALTER TABLE leaky ADD FOREIGN KEY (n) REFERENCES mine`,
			"view of both":     table + `CREATE VIEW joined AS SELECT n FROM mine JOIN leaky USING (n)`,
			"event trigger":    table + event,
			"stateless C": `CREATE EXTENSION "uuid-ossp"; CREATE EXTENSION pgcrypto;
				CREATE TABLE mine (id uuid DEFAULT uuid_generate_v4(), salt text DEFAULT gen_salt('bf'))`,
			"types in C": `CREATE EXTENSION citext; CREATE EXTENSION pg_trgm; CREATE EXTENSION bloom; CREATE EXTENSION hstore;
				CREATE TABLE mine (name citext, note text, more hstore); CREATE INDEX ON mine USING gin (note gin_trgm_ops)`,
			"columns of others": table + `ALTER TABLE leaky ADD id serial, ADD note text; CREATE STATISTICS s ON n, id FROM leaky`,
		},
		residue.State: {
			"setting": `CREATE FUNCTION mine() RETURNS void LANGUAGE sql AS 'SET app.tenant = 1'`,
			"named setting": `CREATE FUNCTION mine(v text) RETURNS text LANGUAGE sql
				AS $$ SELECT set_config('app.tenant', v, false) $$`,
		},
		residue.Any: {
			"computed setting": `CREATE FUNCTION mine(k text) RETURNS text LANGUAGE sql
				AS $$ SELECT set_config('app.' || k, '1', false) $$`,
			"pg_settings": `CREATE FUNCTION mine() RETURNS void LANGUAGE sql
				AS $$ UPDATE pg_settings SET setting = '1' WHERE name = 'lock_timeout' $$`,

			"trigger":      table + `CREATE TRIGGER t AFTER INSERT ON mine EXECUTE FUNCTION leak_row()`,
			"default":      `CREATE TABLE mine (n int DEFAULT leak(1))`,
			"generated":    `CREATE TABLE mine (n int, m int GENERATED ALWAYS AS (leak(n)) STORED)`,
			"check":        `CREATE TABLE mine (n int CHECK (leak(n) > 0))`,
			"index":        table + `CREATE INDEX ON mine (leak(n))`,
			"exclusion":    `CREATE TABLE mine (n int, EXCLUDE (leak(n) WITH =))`,
			"policy":       table + `CREATE POLICY p ON mine USING (leak(n) > 0)`,
			"rule":         table + `CREATE RULE r AS ON INSERT TO mine DO ALSO INSERT INTO leaky VALUES (1)`,
			"view":         `CREATE VIEW mine AS TABLE leaky`,
			"domain":       `CREATE DOMAIN d AS int CHECK (leak(VALUE) > 0); CREATE TYPE c AS (n d); CREATE TABLE mine (n c[])`,
			"cascade":      table + `ALTER TABLE leaky ADD FOREIGN KEY (n) REFERENCES mine ON DELETE CASCADE`,
			"child":        table + `ALTER TABLE leaky INHERIT mine`,
			"partition":    `CREATE TABLE mine (n int) PARTITION BY LIST (n); ALTER TABLE mine ATTACH PARTITION leaky DEFAULT`,
			"partition by": `CREATE TABLE mine (n int) PARTITION BY LIST (leak(n))`,
			"parsed body":  `CREATE FUNCTION mine() RETURNS int RETURN leak(1)`,
			"aggregate":    `CREATE AGGREGATE mine (int) (sfunc = int4pl, stype = int, finalfunc = leak)`,
			"operator":     `CREATE OPERATOR !!! (rightarg = int, function = leak)`,
			"cast":         `CREATE FUNCTION f(int) RETURNS date RETURN current_date + leak(1); CREATE CAST (int AS date) WITH FUNCTION f`,
			"own table":    `CREATE TRIGGER t AFTER INSERT ON txsvc.transactions EXECUTE FUNCTION leak_row()`,
			"DDL":          event + `CREATE FUNCTION mine() RETURNS void LANGUAGE sql AS 'ALTER TABLE x ADD n int'`,
			"trigger's argument": table + `CREATE TRIGGER t BEFORE UPDATE ON mine
				FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger('a', 'leaky')`,
			"truncate": `CREATE TABLE parent (n int PRIMARY KEY); ALTER TABLE leaky ADD FOREIGN KEY (n) REFERENCES parent;
				CREATE FUNCTION mine() RETURNS void LANGUAGE plpgsql AS $$ BEGIN TRUNCATE parent CASCADE; END $$`,
			"volatile C":    `CREATE EXTENSION pg_trgm; CREATE FUNCTION mine() RETURNS real LANGUAGE sql AS 'SELECT set_limit(0.9)'`,
			"C as default":  `CREATE EXTENSION pg_trgm; CREATE TABLE mine (n real DEFAULT set_limit(0.9))`,
			"query as text": `CREATE FUNCTION mine(q text) RETURNS tsquery LANGUAGE sql AS $$ SELECT ts_rewrite('a', q) $$`,
			"odd names": `CREATE FUNCTION "Two Words"() RETURNS void LANGUAGE sql AS 'DELETE FROM reach.LEAKY';
				CREATE FUNCTION ` + long + `() RETURNS void LANGUAGE sql AS 'SELECT "Two Words"()';
				CREATE FUNCTION mine() RETURNS void LANGUAGE sql AS 'SELECT ` + long + `()'`,
		},
	} {
		for name, ddl := range cases {
			e.Exec(`BEGIN; CREATE SCHEMA reach; SET LOCAL search_path = reach; ` + leakyCode + ddl + `; COMMIT`)
			if err := e.Store.Residue.Refresh(t.Context()); err != nil {
				t.Fatal(err)
			}

			if got := e.Store.Residue.Of(`SELECT * FROM reach.Mine`); got != want {
				t.Errorf("%s: got the residue %d, want %d", name, got, want)
			}
			e.Exec(`DROP SCHEMA reach CASCADE`)
		}
	}
}
