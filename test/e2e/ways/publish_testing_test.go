package ways

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestClearMessages: the cleanup of docs/testing.md removes messages and frees
// their ids, but only for roles with the right, and never where a service has run.
func TestClearMessages(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), true)
	e.Exec(`SELECT txsvc.declare_topic('unserved', ordered => true)`)

	publish := func() {
		e.Exec(`SELECT txsvc.publish('unserved', 'k', 'x'), txsvc.publish('unserved', 'k', 'x', id => 'own'),
			txsvc.schedule('unserved', 'k', 'x', interval '1 hour', id => 'later')`)
	}
	assertUnsent := func(want int) {
		t.Helper()
		if got := e.Value(`SELECT count(*) FROM txsvc.unsent`); got != want {
			t.Errorf("got %d unsent messages, want %d", got, want)
		}
	}
	assertRefused := func(sql, want string) {
		t.Helper()
		_, err := e.DB.Exec(t.Context(), sql)
		if refusal := new(pgconn.PgError); !errors.As(err, &refusal) || refusal.Code != want {
			t.Errorf("%s: got %v, want the SQLSTATE %s", sql, err, want)
		}
	}

	publish()
	e.Exec(`SELECT txsvc.cancel('later')`)
	e.Exec(`SELECT txsvc.clear_messages()`)
	assertUnsent(0)

	publish()
	assertUnsent(3)
	role := "shop_" + e.Group[2:]
	e.Exec(`CREATE ROLE ` + role + `; SELECT txsvc.grant_publish('` + role + `')`)
	assertRefused(`SET LOCAL ROLE `+role+`; SELECT txsvc.clear_messages()`, "42501")

	e.Start().Ready()
	await.True(t, servicetest.RecoverLimit, "the service has seen the broker", func() bool {
		return e.Value(`SELECT count(*) FROM txsvc.known_queues`) > 0
	})
	assertRefused(`SELECT txsvc.clear_messages()`, "55000")
	assertUnsent(3)
}
