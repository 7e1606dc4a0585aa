//go:build full || long

package setups

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// publishingKinds publish in their SQL to the topic of the payload. The rules
// of "strict" make each error of txsvc.publish final.
const publishingKinds = `
kinds:
  plain: {topic: %[1]s, local: {sql: "select txsvc.publish(@payload->>'topic', @shard_key, @payload->>'body') as id"}}
  strict: {topic: %[1]s, local: {errors: {TX: reject}, sql: "select txsvc.publish(@payload->>'topic', @shard_key, @payload->>'body') as id"}}
topics: {%[1]s: {}%[2]s}
`

func publishingTo(kind, id, topic, body string) string {
	return fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": "k", "payload": {"topic": %q, "body": %q}}`,
		kind, id, topic, body)
}

// TestDeclaredBeforeReady: the service is not ready until its topics are
// declared, and a reload declares new ones before it serves. An undeclared
// topic is never a final refusal.
func TestDeclaredBeforeReady(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(publishingKinds, e.Topic, ""))

	e.Exec(`ALTER TABLE txsvc.topics ADD CONSTRAINT not_yet CHECK (false)`)
	s := e.Start()
	for _, kind := range []string{"plain", "strict"} {
		s.MustPost("/v1/transactions", publishingTo(kind, kind, e.Topic, "x"), http.StatusServiceUnavailable)
	}
	s.AwaitNotReady(`"name":"declared"`)

	e.Exec(`ALTER TABLE txsvc.topics DROP CONSTRAINT not_yet`)
	s.Ready()
	for _, kind := range []string{"plain", "strict"} {
		s.MustPost("/v1/transactions", publishingTo(kind, kind, e.Topic, "x"), http.StatusCreated)
		e.AwaitOneMessage(kind)
	}

	a := s.MustPost("/v1/transactions", publishingTo("plain", "empty", e.Topic, ""), http.StatusUnprocessableEntity)
	if !strings.Contains(a.Raw, `"final":false`) {
		t.Errorf("an invalid message: got %s, want a refusal that is not final", a.Raw)
	}

	added := e.Topic + "-added"
	if err := e.MQ.Admin().CreateTopic(t.Context(), added, servicetest.Queues); err != nil {
		t.Fatal(err)
	}
	e.Exec(`CREATE FUNCTION slowly() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.3); RETURN NEW; END';
		CREATE TRIGGER slowly BEFORE INSERT ON txsvc.topics FOR EACH ROW EXECUTE FUNCTION slowly()`)

	if err := os.WriteFile(e.Config, fmt.Appendf(nil, publishingKinds, e.Topic, ", "+added+": {}"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Signal(syscall.SIGHUP)
	s.AwaitLog("reloaded the configuration", 1)
	s.MustPost("/v1/transactions", publishingTo("plain", "added", added, "x"), http.StatusCreated)
}

// TestDatabaseReset: the service's tables are dropped and made again, and later
// emptied, while it runs. It restores its rows, and all ways in work as soon as
// it is ready.
func TestDatabaseReset(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  half: {topic: %[1]s, ordered: false, local: {sql: select 1 as n}}
  ordered: {topic: %[1]s, ordered: true, local: {sql: select 1 as n}}
  outbox: {topic: %[1]s, ordered: false, delivery: outbox, local: {sql: select 1 as n}}
  further: {topic: %[1]s, ordered: false, local: {sql: select 1 as n}, messages: [{topic: %[1]s, shard_key: /result/n, body: /result}]}
topics: {%[1]s: {ordered: true}}
`, e.Topic))
	s := e.Start().Ready()
	e.AwaitTopic()

	assertWorks := func(round string) {
		t.Helper()
		ids := []string{e.Publish(`'k', 'x'`)}
		for _, kind := range []string{"half", "ordered", "outbox", "further"} {
			id := round + "-" + kind
			s.MustPost("/v1/transactions", e2e.CountedRequest(kind, id, "k"), http.StatusCreated)
			ids = append(ids, id)
			for _, m := range s.AwaitDelivery(id).Messages {
				ids = append(ids, m.ID)
			}
		}

		for _, id := range ids {
			e.AwaitOneMessage(id)
		}

		if status, text := s.Page("/v1/transactions?limit=1"); status != http.StatusOK {
			t.Errorf("%s: a list with a cursor: got %d %s", round, status, text)
		}
		await.True(t, servicetest.RecoverLimit, "the accepted queues and the row of the process", func() bool {
			var restored bool
			err := e.DB.QueryRow(t.Context(),
				`SELECT EXISTS (SELECT FROM txsvc.topic_queues WHERE selector <> '')
					AND EXISTS (SELECT FROM txsvc.producers)`).Scan(&restored)
			return err == nil && restored
		})
	}

	change := func(sql string) { // it can end in a deadlock with the service, and is repeated then
		t.Helper()
		await.Success(t, servicetest.RecoverLimit, func() error {
			_, err := e.DB.Exec(t.Context(), sql)
			return err
		})
	}

	assertWorks("first")

	change(`DROP SCHEMA txsvc CASCADE`)
	s.AwaitNotReady("txsvc migrate up")
	s.MustPost("/v1/transactions", e2e.CountedRequest("half", "dropped-half", "k"), http.StatusServiceUnavailable)
	if err := migrations.Up(t.Context(), e.DatabaseURL, migrations.Core); err != nil {
		t.Fatal(err)
	}
	s.Ready()
	assertWorks("dropped")

	change(`DELETE FROM txsvc.sending; DELETE FROM txsvc.topic_queues;
		DELETE FROM txsvc.producers; DELETE FROM txsvc.cursor_key`)
	s.Ready()
	assertWorks("deleted")
}
