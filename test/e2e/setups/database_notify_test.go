package setups

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestFullNotifyQueue: another program's notifications stop no publisher. A kind
// that notifies by itself gets 503, because its request is not to blame.
func TestFullNotifyQueue(t *testing.T) {
	t.Parallel()
	stack := stacktest.Private(t, devstack.Options{
		DatabaseOnly:   true,
		PostgresConfig: map[string]string{"max_notify_queue_pages": "64"},
	})
	e := servicetest.NewEnvMigrating(t, stack.DatabaseURL(), stacktest.Shared(t).Nameservers)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  publishes: {topic: %[1]s, local: {sql: "select txsvc.publish('%[1]s', 'k', 'x', id => 'further')"}}
  notifies: {topic: %[1]s, local: {sql: "select pg_notify('other', '')"}}
`, e.Topic))
	s := e.Start().Ready()
	awaitNotifications(e)

	fillNotifyQueue(e)

	e.Publish(`'k', 'x', id => 'published'`)
	e.Exec(`SELECT txsvc.schedule('` + e.Topic + `', 'k', 'x', now(), id => 'scheduled')`)
	s.MustPost("/v1/transactions", `{"kind": "publishes", "shard_key": "k", "payload": {}}`, http.StatusCreated)
	for _, id := range []string{"published", "scheduled", "further"} {
		e.AwaitOneMessage(id)
	}

	s.MustPost("/v1/transactions", `{"kind": "notifies", "shard_key": "k", "payload": {}}`, http.StatusServiceUnavailable)
	if _, got := e2e.RunDoctor(e); !e2e.HasFinding(got, "warning", "database", "queue of notifications") {
		t.Errorf("got %+v, want a warning about the queue", got)
	}
}

func awaitNotifications(e *servicetest.Env) {
	e.T.Helper()
	await.True(e.T, servicetest.ReadyTimeout, "the service asks for notifications", func() bool {
		return e.Value(`SELECT count(*) FROM txsvc.topics WHERE NOT asleep`) == 0
	})
}

// fillNotifyQueue notifies a listener that stays in a transaction.
func fillNotifyQueue(e *servicetest.Env) {
	ctx := e.T.Context()
	listener, err := pgx.Connect(ctx, e.DatabaseURL)
	if err != nil {
		e.T.Fatal(err)
	}
	e.T.Cleanup(func() { _ = listener.Close(ctx) })

	_, err = listener.Exec(ctx, `BEGIN; LISTEN other; COMMIT; BEGIN`)
	for i := 0; err == nil && i < 1000; i++ {
		_, err = e.DB.Exec(ctx, `SELECT pg_notify('other', repeat('x', 7000))`)
	}
	if err == nil || !strings.Contains(err.Error(), "too many notifications") {
		e.T.Fatalf("got %v, want a full queue", err)
	}
}
