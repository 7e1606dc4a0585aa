//go:build full || long

package setups

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestBlueGreen: a logical subscriber of all tables follows its publisher through
// an upgrade, while an application publishes. If the subscriber comes first, it
// stops before the old names go. Its replica is passive until the switch.
func TestBlueGreen(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"subscriber", "publisher"} {
		t.Run(first, func(t *testing.T) {
			blue, green := newBlueGreen(t)
			caughtUp := func(query string) {
				t.Helper()
				await.True(t, time.Minute, query, func() bool { return green.Value(query) == blue.Value(query) })
			}
			migrate := func(e *servicetest.Env) {
				if err := migrations.Up(t.Context(), e.DatabaseURL, migrations.Core); err != nil {
					t.Fatal(err)
				}
			}
			publish := func(id string) { blue.Exec(`SELECT txsvc.publish('elsewhere', 'k', 'x', id => '` + id + `')`) }

			publish("early")
			if first == "subscriber" {
				wantPublisherFirst(t, green)
			}
			publish("before")
			migrate(blue)
			publish("after")
			migrate(green)
			migrate(green) // finds nothing to do

			caughtUp(`SELECT count(*) FROM txsvc.published`)
			blue.Exec(`DELETE FROM txsvc.published; DELETE FROM txsvc.transactions`)
			caughtUp(`SELECT count(*) FROM txsvc.published`)
			active := blue.Start().Ready()

			passive := green.Start()
			passive.AwaitNotReady("logical subscriber")
			passive.MustPost("/v1/transactions", e2e.CountedRequest("outbox", "refused", "k"),
				http.StatusServiceUnavailable)

			e2e.Load(t, []*servicetest.Service{active}, []string{"half", "outbox", "unordered"}, 5, 200)
			blue.CheckInOrder(servicetest.RecoverLimit)
			active.Stop()
			blue.Exec(`INSERT INTO counters VALUES ('the last change', 1)`)
			caughtUp(`SELECT coalesce(sum(n), 0) FROM counters`)

			e2e.ExecIn(t, green.DatabaseURL, `DROP SUBSCRIPTION green`)
			e2e.Load(t, []*servicetest.Service{passive.Ready()}, []string{"half", "outbox", "unordered"}, 5, 30)
			if got := green.CheckInOrder(servicetest.RecoverLimit); got != 230 {
				t.Errorf("got %d messages, want 230", got)
			}
		})
	}
}

// wantPublisherFirst ends the subscriber's wait for its publisher, and checks the advice.
func wantPublisherFirst(t *testing.T, subscriber *servicetest.Env) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	err := migrations.UpTelling(ctx, subscriber.DatabaseURL, func(notice string) {
		if strings.HasSuffix(notice, "of the publisher") {
			cancel()
		}
	}, migrations.Core)
	if err == nil || !strings.Contains(err.Error(), "migrate the publisher first") {
		t.Fatalf("got %v, want a refusal", err)
	}
}

// newBlueGreen returns two databases with the schema of f7a5da4, and the same
// topic. The second subscribes to the first.
func newBlueGreen(t *testing.T) (blue, green *servicetest.Env) {
	t.Helper()
	server := stacktest.Private(t, devstack.Options{
		DatabaseOnly:   true,
		PostgresConfig: map[string]string{"wal_level": "logical", "max_wal_senders": "10"},
	})
	blue = e2e.WithCountedKinds(servicetest.NewEnvMigrating(t, server.DatabaseURL(), stacktest.Shared(t).Nameservers))
	green = e2e.WithCountedKinds(servicetest.NewEnv(t))
	green.Topic = blue.Topic
	green.Config = blue.Config
	green.Group = blue.Group

	for _, e := range []*servicetest.Env{blue, green} {
		e.ResetSchema(110)
	}

	blue.Exec(`CREATE PUBLICATION blue FOR ALL TABLES`)
	e2e.ExecIn(t, green.DatabaseURL, `CREATE SUBSCRIPTION green CONNECTION '`+blue.DatabaseURL+
		`' PUBLICATION blue WITH (copy_data = false)`)
	blue.Exec(`INSERT INTO txsvc.topics (name, ordered, selector, line_seed) VALUES ('elsewhere', true, 'hash', 0)`)
	t.Cleanup(func() { _, _ = green.DB.Exec(context.Background(), `DROP SUBSCRIPTION IF EXISTS green`) })

	return blue, green
}
