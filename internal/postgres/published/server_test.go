package published_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// serverEnv is a database on a server that the test may break.
type serverEnv struct {
	*pgtest.Env
	server *devstack.Process
}

// TestOnOwnServer runs the tests that need prepared transactions or a crash. They
// share one server, one after the other, because a start takes seconds.
func TestOnOwnServer(t *testing.T) {
	t.Parallel()

	// With this delay, only a COMMIT that waits for the disk writes the log.
	stack := stacktest.Private(t, devstack.Options{
		DatabaseOnly:   true,
		PostgresConfig: map[string]string{"max_prepared_transactions": "2", "wal_writer_delay": "10s"},
	})
	if err := migrations.Up(t.Context(), stack.DatabaseURL(), migrations.Core, migrations.Example); err != nil {
		t.Fatal(err)
	}

	for i, tc := range []struct {
		name string
		run  func(serverEnv)
	}{
		{"a publisher can prepare its transaction", testPrepareTransaction},
		{"floors wait for a prepared transaction", testFloorsWaitForPrepared},
		{"floors pass only durable sequence numbers", testFloorsPassDurableSeqs},
		{"floors pass only durable marks", testFloorsPassDurableMarks},
		{"floors end with a restart", testFloorsEndWithRestart},
	} {
		t.Run(tc.name, func(t *testing.T) {
			e := pgtest.NewAt(t, copyDatabase(t, stack, fmt.Sprint("test", i)))
			declareTopics(e)
			tc.run(serverEnv{e, stack.Postgres()})
		})
	}
}

// copyDatabase copies the stack's database, and returns the URL of the copy.
func copyDatabase(t *testing.T, stack *devstack.Stack, name string) string {
	t.Helper()

	conn, err := pgx.Connect(t.Context(), stack.DatabaseURL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	original := conn.Config().Database
	if _, err := conn.Exec(t.Context(), `CREATE DATABASE `+name+` TEMPLATE `+original+` STRATEGY file_copy`); err != nil {
		t.Fatal(err)
	}

	return strings.Replace(stack.DatabaseURL(), "/"+original+"?", "/"+name+"?", 1)
}

// crashSession kills a session of the test. The server then ends all others, and
// recovers from its log. Unlike after a restart, it keeps its start time.
func (e serverEnv) crashSession() {
	e.T.Helper()
	ctx := e.T.Context()

	var sessions [2]*pgx.Conn
	for i := range sessions {
		conn, err := pgx.Connect(ctx, e.URL)
		if err != nil {
			e.T.Fatal(err)
		}
		defer conn.Close(ctx)
		sessions[i] = conn
	}

	victim, err := os.FindProcess(int(sessions[0].PgConn().PID()))
	if err == nil {
		err = victim.Kill()
	}
	if err != nil {
		e.T.Fatal(err)
	}

	await.True(e.T, pgtest.Patience, "the server has ended the other sessions", func() bool {
		return sessions[1].Ping(ctx) != nil
	})
	e.reconnect()
}

func (e serverEnv) restart() {
	e.T.Helper()

	e.server.Kill()
	if err := e.server.Start(e.T.Context()); err != nil {
		e.T.Fatal(err)
	}
	e.reconnect()
}

func (e serverEnv) reconnect() {
	e.T.Helper()

	e.Pool.Reset()
	e.Side.Reset()
	await.Success(e.T, pgtest.Patience, func() error {
		return errors.Join(e.Side.Ping(e.T.Context()), e.Pool.Ping(e.T.Context()))
	})
}

// testPrepareTransaction: a transaction that publishes can be prepared,
// although the topic's row asks for notifications. A row is in this state when
// max_prepared_transactions was turned on while the topic was idle.
func testPrepareTransaction(e serverEnv) {
	e.Exec(`UPDATE txsvc.topics SET asleep = true`)
	e.Exec(`BEGIN; SELECT txsvc.publish('lines', 'k', 'x', id => 'prepared'); PREPARE TRANSACTION 'p'`)
	if notified, err := e.Store.NotifyOn(e.T.Context(), []string{"lines"}); notified || err != nil {
		e.T.Errorf("got %t, %v, want that the service cannot rely on notifications", notified, err)
	}
	if got := take(e.Env, "lines"); len(got) != 0 {
		e.T.Errorf("got %d messages before COMMIT PREPARED, want 0", len(got))
	}

	e.Exec(`COMMIT PREPARED 'p'`)
	if got := take(e.Env, "lines"); len(got) != 1 {
		e.T.Errorf("got %d messages, want 1", len(got))
	}
}

// testFloorsWaitForPrepared: a prepared transaction has no process, and a crash
// gives it another name. Its message is found when it commits at last.
func testFloorsWaitForPrepared(e serverEnv) {
	e.Exec(`BEGIN; SELECT txsvc.publish('lines', 'k', 'low'); PREPARE TRANSACTION 'slow'`)
	sendMany(e.Env, "lines", 200)
	raise(e.Env)

	e.crashSession()
	raise(e.Env)

	e.Exec(`COMMIT PREPARED 'slow'`)
	wantLowMessage(e.Env, "lines")
}

// testFloorsPassDurableSeqs: a rollback does not wait for the disk, so a crash
// could give its sequence numbers out again, below the floor.
func testFloorsPassDurableSeqs(e serverEnv) {
	e.Exec(`BEGIN; SELECT txsvc.publish('lines', 'k', 'x') FROM generate_series(1, 200); ROLLBACK`)
	raise(e.Env)

	e.crashSession()

	publish(e.Env, `'lines', 'k', 'low'`)
	wantLowMessage(e.Env, "lines")
}

// testFloorsPassDurableMarks: a delivered mark does not wait for the disk. If a
// crash undid a mark that the floors have passed, the row would be pending
// below them, and the next row of its key would overtake it.
func testFloorsPassDurableMarks(e serverEnv) {
	leaveDeadRows(e.Env)
	e.Exec(insertRows, "low", "k", 1, time.Hour)
	raiseRows(e.Env)

	e.Exec(`SET LOCAL synchronous_commit = off;
		UPDATE txsvc.transactions SET delivery = 'delivered', delivered_at = now(), lease_until = NULL`)
	raise(e.Env)

	e.crashSession()

	if got := e.Count(`txsvc.transactions WHERE delivery = 'pending'`); got != 0 {
		e.T.Errorf("got %d pending rows below the floors, want 0", got)
	}
}

// testFloorsEndWithRestart: the server comes back with an older state, like a
// standby that takes over. Traffic passes the old floors before the store's next
// statement, so only the restart tells that sequence numbers were given out again.
func testFloorsEndWithRestart(e serverEnv) {
	leaveDeadRows(e.Env)
	raiseRows(e.Env)

	e.restart()
	e.Exec(`SELECT setval('txsvc.seq', 1)`)
	e.Exec(insertRows, "low", "k", 1, time.Duration(0))
	publish(e.Env, `'plain', 'k', 'low'`)
	skipSeqs(e.Env)

	wantLowRowAhead(e.Env)
	wantLowMessage(e.Env, "plain")

	raise(e.Env)
	wantLowMessage(e.Env, "plain")
}
