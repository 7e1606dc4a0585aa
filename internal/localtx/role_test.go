package localtx_test

import (
	"crypto/rand"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// secured has a table that only the role WEB can reach, under a policy. The
// service's role is a member of WEB without its rights, as with PostgREST. A
// deferred trigger refuses to run as any other role.
const secured = `CREATE ROLE WEB; CREATE ROLE STRANGER; CREATE ROLE SERVICE LOGIN NOINHERIT PASSWORD 'secret' IN ROLE WEB;
	GRANT USAGE ON SCHEMA txsvc TO SERVICE; GRANT ALL ON ALL TABLES IN SCHEMA txsvc TO SERVICE; GRANT ALL ON ALL SEQUENCES IN SCHEMA txsvc TO SERVICE;
	CREATE SCHEMA api; CREATE TABLE api.notes (body text, author text DEFAULT current_user); CREATE TABLE open (body text);
	GRANT USAGE ON SCHEMA api TO WEB; GRANT ALL ON api.notes, open TO WEB;
	ALTER TABLE api.notes ENABLE ROW LEVEL SECURITY; CREATE POLICY fine ON api.notes USING (body = 'fine');
	CREATE FUNCTION become() RETURNS text LANGUAGE sql AS $$ SELECT set_config('role', 'WEB', true) $$;
	CREATE FUNCTION as_web() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ASSERT current_user = 'WEB'; RETURN NULL; END $$;
	CREATE CONSTRAINT TRIGGER late AFTER INSERT ON api.notes DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION as_web()`

// A local transaction of each sort can take another role. Policies apply to its
// statements, and the service still writes its row.
func TestAnotherRole(t *testing.T) {
	t.Parallel()
	suffix := strings.ToLower(rand.Text())
	named := strings.NewReplacer(
		"WEB", "web_"+suffix,
		"SERVICE", "service_"+suffix,
		"STRANGER", "stranger_"+suffix,
	).Replace
	e := pgtest.New(t, pgtest.WithTables(named(secured)))

	const insert = `INSERT INTO api.notes VALUES ('fine') RETURNING author`
	set := named(`SET LOCAL ROLE WEB`)
	none := sqlstate.Rules{}
	commits := map[string]task.Program{
		"sql":        statements(t, none, set, insert),
		"set_config": statements(t, none, named(`SELECT set_config('role', 'WEB', true)`), insert),
		"function":   statements(t, none, `SELECT become()`, `INSERT INTO open VALUES ('x')`),
		"checked":    checked(t, map[int]txn.Rejection{1: {Message: "no"}}, set, insert),
		"planner":    pgtest.Statements(set, insert),
		"handler":    pgtest.Each(set, insert),
	}

	service, err := url.Parse(e.URL)
	if err != nil {
		t.Fatal(err)
	}
	service.User = url.UserPassword(named("SERVICE"), "secret")
	asService := pgtest.Env{T: t, URL: service.String() + "&pool_max_conns=1"}

	s := asService.NewReplicaStore(pgtest.WithPrograms(func(add func(string, task.Program)) {
		for kind, p := range commits {
			add(kind, p)
		}
		add("policy", statements(t, none, set, `INSERT INTO api.notes VALUES ('other')`))
		add("no row", checked(t, map[int]txn.Rejection{1: {Message: "no"}}, set,
			`UPDATE api.notes SET body = 'fine' WHERE body = 'hidden' RETURNING 1`))
		add("no role", statements(t, none, insert))
	}))

	e.Exec(named(`SET session_replication_role = replica; INSERT INTO api.notes VALUES ('hidden'); RESET session_replication_role`))

	for n := range 2 { // the second time, the service knows the kind
		run := func(kind string) txn.Outcome {
			return s.Run(t.Context(), pgtest.Attempt(kind, fmt.Sprint(kind, n), `{}`))
		}
		for kind := range commits {
			o := run(kind)
			pgtest.WantKind(t, o, txn.OutcomeCommitted)
			if got := e.Find(fmt.Sprint(kind, n)).Result; kind == "sql" &&
				!strings.Contains(string(got), named("WEB")) {
				t.Errorf("got the result %s, want the other role as the author", got)
			}
		}

		pgtest.WantKind(t, run("policy"), txn.OutcomeRejected)
		pgtest.WantKind(t, run("no row"), txn.OutcomeRejected)
		pgtest.WantFailed(t, run("no role"), txn.CodeInternal, "")
	}

	if got := e.Count(named(`api.notes WHERE author = 'WEB'`)); got != 10 {
		t.Errorf("got %d notes, want 10: one for each transaction that wrote one", got)
	}

	for role, want := range map[string]int{"WEB": 0, "STRANGER": 1} {
		mistakes, err := task.Prepare(t.Context(), s.DB, statements(t, none, named(`SET LOCAL ROLE `+role), insert))
		if err != nil || len(mistakes) != want {
			t.Errorf("checking a kind with the role %s: got %v (%v), want %d mistakes", role, mistakes, err, want)
		}
	}

	for _, kind := range []string{"set_config", "function", "checked"} {
		program, _ := commits[kind].(task.SQL)
		if mistakes, err := task.Prepare(t.Context(), s.DB, program); err != nil || len(mistakes) > 0 {
			t.Errorf("checking the kind %s: got %v (%v), want no mistakes", kind, mistakes, err)
		}
	}

	denied := statements(t, none, set, `SELECT FROM pg_authid`)
	if mistakes, err := task.Prepare(t.Context(), s.DB, denied); err != nil || len(mistakes) != 1 {
		t.Errorf("checking a right that the other role lacks: got %v (%v), want one mistake", mistakes, err)
	}
}
