//go:build full || long

package setups

import (
	"fmt"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// newCountedEnv returns an environment with its own database server, which
// counts all statements.
func newCountedEnv(t *testing.T) (*servicetest.Env, *devstack.Stack) {
	t.Helper()
	stack := stacktest.Private(t, devstack.Options{DatabaseOnly: true, PostgresConfig: map[string]string{
		"shared_preload_libraries":          "pg_stat_statements",
		"pg_stat_statements.track_planning": "on",
		"pg_stat_statements.track_utility":  "off",
	}})
	e := servicetest.NewEnvMigrating(t, stack.DatabaseURL(), stacktest.Shared(t).Nameservers)
	e.Exec(`CREATE EXTENSION pg_stat_statements`)
	return e, stack
}

// databaseCounts has the counts of a database server.
type databaseCounts struct {
	statements, plans, wal float64
	at                     time.Time
}

func readDatabaseCounts(e *servicetest.Env) (w databaseCounts) {
	e.T.Helper()
	err := e.DB.QueryRow(e.T.Context(), `SELECT sum(calls), sum(plans), sum(wal_bytes) FROM pg_stat_statements`).
		Scan(&w.statements, &w.plans, &w.wal)
	if err != nil {
		e.T.Fatal(err)
	}
	w.at = time.Now()
	return w
}

// TestIdle: an idle service asks little of PostgreSQL. It plans few statements,
// and writes next to nothing. A message every 5 s costs little more.
func TestIdle(t *testing.T) {
	t.Parallel()
	e, _ := newCountedEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(e2e.KindsOfEachWay, e.Topic))
	e.Timing.PublishedPollInterval = txn.DefaultTiming().PublishedPollInterval
	e.Start("TXSVC_DATABASE_URL=" + e.DatabaseURL + "&pool_max_conns=2").Ready()

	awaitNotifications(e)
	await.True(t, time.Minute, "dense traffic ends the notifications", func() bool {
		for range 20 {
			e.Publish(`'k', 'x'`)
			time.Sleep(10 * time.Millisecond)
		}
		return e.Value(`SELECT count(*) FROM txsvc.topics WHERE asleep`) == 0
	})
	awaitNotifications(e)

	first := readDatabaseCounts(e)
	time.Sleep(10 * time.Second) // the length of the measurement
	last := readDatabaseCounts(e)

	for _, c := range []struct {
		name       string
		got, limit float64
	}{
		{"statements", last.statements - first.statements, 15},
		{"plans", last.plans - first.plans, 10},
		{"bytes of the write-ahead log", last.wal - first.wal, 150},
	} {
		if got := c.got / last.at.Sub(first.at).Seconds(); got > c.limit {
			t.Errorf("got %.1f %s a second, want at most %.0f", got, c.name, c.limit)
		}
	}

	for range 2 {
		e.Publish(`'k', 'x'`)
		time.Sleep(5 * time.Second)
	}

	idle := last.statements - first.statements
	quiet := readDatabaseCounts(e).statements - last.statements
	t.Logf("statements in 10 s: %.0f when idle, %.0f with two messages", idle, quiet)
	if quiet > 3*idle {
		t.Errorf("got %.0f statements with two messages, want at most three times %.0f", quiet, idle)
	}
	e.AwaitAllSent()
}

// TestUnreadableMessages: a topic that cannot be taken shows in the log and in
// /readyz, and stops no other topic.
func TestUnreadableMessages(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	other := e.Topic + "-other"
	if err := e.MQ.Admin().CreateTopic(t.Context(), other, servicetest.Queues); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s: {ordered: true}, %s: {}}\n", e.Topic, other))
	s := e.Start().Ready()

	e.Exec(fmt.Sprintf(`ALTER TABLE txsvc.sending ADD CONSTRAINT broken
		CHECK (topic <> '%s' OR seqs IS NULL) NOT VALID`, other))
	e.Exec(fmt.Sprintf(`SELECT txsvc.publish('%s', 'k', 'x', id => 'stalled'),
		txsvc.publish('%s', 'k', 'x', id => 'beside')`, other, e.Topic))
	s.AwaitDelivery("beside")
	s.AwaitLog("failed to read published messages from the database", 1)
	s.AwaitDegraded("published:"+other, "cannot read published messages")

	e.Exec(`ALTER TABLE txsvc.sending DROP CONSTRAINT broken`)
	s.AwaitDelivery("stalled")
}
