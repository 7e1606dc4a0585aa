package promises

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestAloneWhileRowIsLocked (promise P9): requests wait for a locked row in a
// deferred trigger that catches all errors. Each of them waits in its own
// session, none commits without the trigger's change, and a request of another
// kind is answered meanwhile.
func TestAloneWhileRowIsLocked(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	if _, err := e.DB.Exec(t.Context(), `
		CREATE TABLE sales (id text PRIMARY KEY); CREATE TABLE notes (id text PRIMARY KEY);
		CREATE TABLE total AS SELECT 0 AS n;
		ALTER TABLE total REPLICA IDENTITY FULL;
		CREATE FUNCTION count_sale() RETURNS trigger LANGUAGE plpgsql AS $$
			BEGIN UPDATE total SET n = n + 1; RETURN NULL; EXCEPTION WHEN others THEN RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER count_sale AFTER INSERT ON sales INITIALLY DEFERRED
		FOR EACH ROW EXECUTE FUNCTION count_sale()`); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  sale: {topic: %[1]s, timeout: 1m, local: {sql: "insert into sales values (@id) returning current_setting('lock_timeout') as lock_timeout"}}
  note: {topic: %[1]s, timeout: 1m, local: {sql: "insert into notes values (@id)"}}
`, e.Topic))

	// At a higher level, the trigger would also swallow serialization failures.
	e.DatabaseURL += "&default_transaction_isolation=read%20committed"
	s := e.Start().Ready()

	lock, err := e.DB.Begin(t.Context())
	if err == nil {
		_, err = lock.Exec(t.Context(), `UPDATE total SET n = 0`)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lock.Rollback(t.Context()) }()

	count := func(query string) (n int) {
		if err := e.DB.QueryRow(t.Context(), query).Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}

	const sales = 6
	answers := make(chan servicetest.Answer, sales)
	for range sales {
		go func() {
			a, _ := s.Post("/v1/transactions", `{"kind": "sale", "shard_key": "k", "payload": {}}`)
			answers <- a
		}()
	}

	await.True(t, time.Minute, "each request to wait in its own session", func() bool {
		return count(`SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock'`) == sales
	})
	s.MustPost("/v1/transactions", `{"kind": "note", "shard_key": "k", "payload": {}}`, http.StatusCreated)

	if err := lock.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range sales {
		if a := <-answers; a.State != "committed" {
			t.Errorf("got %s, want a committed transaction", a.Raw)
		}
	}

	if got := count(`SELECT n FROM total`); got != sales {
		t.Errorf("got %d sales counted by the trigger, want %d", got, sales)
	}
	if got := count(`SELECT count(*) FROM txsvc.transactions WHERE result->>'lock_timeout' = '0'`); got != sales {
		t.Errorf("got %d transactions that saw no lock timeout, want %d", got, sales)
	}
}
