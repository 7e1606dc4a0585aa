package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// newCountedEnv returns an environment with its own database server, which counts all statements.
func newCountedEnv(t *testing.T) (*env, *devstack.Stack) {
	t.Helper()
	stack := stacktest.Private(t, devstack.Options{DatabaseOnly: true, PostgresConfig: map[string]string{
		"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track_planning": "on", "pg_stat_statements.track_utility": "off",
	}})
	e := newEnvMigrating(t, stack.DatabaseURL(), stacktest.Shared(t).Nameservers)
	e.run(`CREATE EXTENSION pg_stat_statements`)
	return e, stack
}

// work has the counts of a database server.
type work struct {
	statements, plans, wal float64
	at                     time.Time
}

func (e *env) work() (w work) {
	e.t.Helper()
	err := e.db.QueryRow(e.t.Context(), `SELECT sum(calls), sum(plans), sum(wal_bytes) FROM pg_stat_statements`).Scan(&w.statements, &w.plans, &w.wal)
	if err != nil {
		e.t.Fatal(err)
	}
	w.at = time.Now()
	return w
}

// TestIdle: an idle service asks little of PostgreSQL. It plans few statements, and writes next to nothing.
func TestIdle(t *testing.T) {
	t.Parallel()
	e, _ := newCountedEnv(t)
	e.config = e.writeConfig(fmt.Sprintf(validKinds, e.topic))
	s := e.start("TXSVC_DATABASE_URL=" + e.databaseURL + "&pool_max_conns=2").ready()
	s.awaitDelivery(e.publish(`'k', 'x'`))
	await.True(t, time.Minute, "the publisher rests", func() (asleep bool) {
		return e.db.QueryRow(t.Context(), `SELECT bool_and(asleep) FROM txsvc.topics`).Scan(&asleep) == nil && asleep
	})
	first := e.work()
	time.Sleep(10 * time.Second) // the length of the measurement
	last := e.work()
	for _, c := range []struct {
		name      string
		got, most float64
	}{
		{"statements", last.statements - first.statements, 15},
		{"plans", last.plans - first.plans, 10},
		{"bytes of the write-ahead log", last.wal - first.wal, 150},
	} {
		if got := c.got / last.at.Sub(first.at).Seconds(); got > c.most {
			t.Errorf("got %.1f %s a second, want at most %.0f", got, c.name, c.most)
		}
	}
}

// TestUnreadableMessages: a message that an earlier release has accepted, and that PostgreSQL cannot print, is parked and stops nobody
// else. A topic that cannot be taken at all shows in the log and in /readyz, and stops no other topic.
func TestUnreadableMessages(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	other := e.topic + "-other"
	if err := e.mq.Admin().CreateTopic(t.Context(), other, queues); err != nil {
		t.Fatal(err)
	}
	e.config = e.writeConfig(fmt.Sprintf("topics: {%s: {ordered: true}, %s: {}}\n", e.topic, other))
	s := e.start().ready()
	e.run(fmt.Sprintf(`BEGIN; SELECT txsvc.publish('%s', id, 'x', id => id) FROM unnest('{before,unreadable,after}'::text[]) AS id;
		UPDATE txsvc.published SET selector_arg = ('[' || repeat('1e131071,', 9000) || '1]')::jsonb WHERE id = 'unreadable'; COMMIT`, e.topic))
	s.awaitDelivery("before")
	s.awaitDelivery("after")
	s.awaitLog("a published message is parked, because it cannot be read", 1)
	s.degraded("parked", "parked")

	e.run(fmt.Sprintf(`ALTER TABLE txsvc.senders ADD CONSTRAINT broken CHECK (topic <> '%s' OR places IS NULL) NOT VALID`, other))
	e.run(fmt.Sprintf(`SELECT txsvc.publish('%s', 'k', 'x', id => 'stalled'), txsvc.publish('%s', 'k', 'x', id => 'beside')`, other, e.topic))
	s.awaitDelivery("beside")
	s.awaitLog("published messages cannot be taken from the database", 1)
	s.degraded("published:"+other, "cannot be taken")
	e.run(`ALTER TABLE txsvc.senders DROP CONSTRAINT broken`)
	s.awaitDelivery("stalled")
}
