package setups

import (
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// likeAurora replaces the functions of the write-ahead log, in one database, by
// functions that fail as those of Amazon Aurora do.
const likeAurora = `DO $$
DECLARE
	f record;
BEGIN
	FOR f IN SELECT oid::regprocedure::text AS old, proname, pg_get_function_arguments(oid) AS arguments FROM pg_proc
			WHERE proname LIKE 'pg\_current\_wal\_%' OR proname = 'pg_logical_emit_message' LOOP
		EXECUTE format('ALTER FUNCTION %s RENAME TO %I', f.old, 'real_' || f.proname);
		EXECUTE format('CREATE FUNCTION pg_catalog.%I(%s) RETURNS pg_lsn LANGUAGE plpgsql AS %L', f.proname, f.arguments,
			'BEGIN RAISE ''wal_level must be set to logical'' USING ERRCODE = ''55000''; END');
	END LOOP;
END $$`

func TestWithoutFunctionsOfTheLog(t *testing.T) {
	t.Parallel()
	database := stacktest.NewMigrated(t)
	e2e.ExecIn(t, database, likeAurora+`; CREATE PUBLICATION everything FOR ALL TABLES`)
	e := servicetest.NewEnvOn(t, database, stacktest.Shared(t).Nameservers)
	e.Config = e.WriteConfig(`
kinds:
  yes: {topic: ` + e.Topic + `, local: {sql: "select 1"}}
  no: {topic: ` + e.Topic + `, local: {sql: [{check: "select 1 where false", message: never}]}}
`)
	s := e.Start().Ready()

	for kind, want := range map[string]struct {
		first, again int
		state        string
	}{
		"yes": {http.StatusCreated, http.StatusCreated, "committed"},
		"no":  {http.StatusUnprocessableEntity, http.StatusUnprocessableEntity, "rolled_back"},
	} {
		body := `{"kind": "` + kind + `", "id": "` + kind + `", "shard_key": "k", "payload": {}}`
		s.MustPost("/v1/transactions", body, want.first)
		s.MustPost("/v1/transactions", body, want.again)
		if a, err := s.Get(kind); err != nil || a.State != want.state {
			t.Errorf("GET of %s: got %s (%v), want %s", kind, a.Raw, err, want.state)
		}
	}

	list, err := http.Get(s.URL + "/v1/transactions")
	if err != nil {
		t.Fatal(err)
	}
	if a, err := servicetest.ReadAnswer(list); err != nil || a.HTTPStatus != http.StatusOK {
		t.Errorf("the list: got %s (%v), want 200", a.Raw, err)
	}

	if _, findings := e2e.RunDoctor(e); !e2e.HasFinding(findings, "note", "database", "pg_current_wal_flush_lsn is refused") {
		t.Errorf("txsvc doctor: got %+v, want a note", findings)
	}

	// The fallback is as strong as the functions: it puts an earlier COMMIT
	// that did not wait on the disk, each time.
	conn, err := e.DB.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()

	for range 20 {
		results, err := conn.Conn().PgConn().Exec(t.Context(),
			`BEGIN; SET LOCAL synchronous_commit = off; SELECT real_pg_logical_emit_message(true, 'test', ''); COMMIT;
			BEGIN; SET LOCAL synchronous_commit = on;
			SELECT set_config('test.written', real_pg_current_wal_insert_lsn()::text, false);
			SELECT txsvc.flush() WHERE txsvc.may_be_lost(); COMMIT;
			SELECT real_pg_current_wal_flush_lsn() >= current_setting('test.written')::pg_lsn
			AND NOT EXISTS (SELECT FROM txsvc.flushes)`).ReadAll()
		if err != nil || string(results[len(results)-1].Rows[0][0]) != "t" {
			t.Fatalf("the log is not on the disk after txsvc.flush, or a row is left (%v)", err)
		}
	}
}
