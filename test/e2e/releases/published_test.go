//go:build full || long

package releases

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// application is a role that may only publish, and note what it has published.
func (u *upgrade) application() string { return "shop_app_" + u.Group[2:] }

// connectApplication opens a session that ends with the test.
func (u *upgrade) connectApplication() *pgx.Conn {
	u.T.Helper()

	address, err := url.Parse(u.DatabaseURL)
	if err != nil {
		u.T.Fatal(err)
	}
	address.User = url.UserPassword(u.application(), "secret")

	conn, err := pgx.Connect(u.T.Context(), address.String())
	if err != nil {
		u.T.Fatal(err)
	}
	u.T.Cleanup(func() { _ = conn.Close(context.Background()) })

	return conn
}

// call runs a statement of the application, in which $1 is the topic.
func (u *upgrade) call(statement string) error {
	u.T.Helper()

	conn := u.connectApplication()
	defer conn.Close(u.T.Context())
	_, err := conn.Exec(u.T.Context(), statement, u.events)

	return err
}

func (u *upgrade) mustCall(statement string) {
	u.T.Helper()
	if err := u.call(statement); err != nil {
		u.T.Fatalf("%s: %v", statement, err)
	}
}

// publishNumbers returns a statement that publishes messages of a key, and notes
// their order in the table numbers.
func publishNumbers(key string, from, to int) string {
	return fmt.Sprintf(`INSERT INTO numbers SELECT txsvc.publish($1, '%s', n::text), n FROM generate_series(%d, %d) AS n`,
		key, from, to)
}

// nextYear is the same time in each call of a test.
var nextYear = "'" + time.Now().AddDate(1, 0, 0).Format(time.RFC3339) + "'::timestamptz"

// These calls choose their ids, so the application may repeat them.
var (
	publishSent      = `SELECT txsvc.publish($1, 'sent', '{"a": 1}'::jsonb, 'tag', '{k}', '{"p": "1"}', id => 'sent')`
	publishReserved  = `SELECT txsvc.publish($1, 'reserved', 'text'::text, id => 'reserved')`
	scheduleDue      = `SELECT txsvc.schedule($1, 'due', 'text'::text, ` + nextYear + `, id => 'due')`
	scheduleLater    = `SELECT txsvc.schedule($1, 'later', 'text'::text, ` + nextYear + `, id => 'later')`
	scheduleUnwanted = `SELECT txsvc.schedule($1, 'x', 'text'::text, ` + nextYear + `, id => 'cancelled')`
)

// storePublished stores published and scheduled messages while a replica runs.
func (u *upgrade) storePublished() {
	u.T.Helper()
	if !u.release.has(sincePublish) {
		return
	}

	u.Exec(`CREATE ROLE ` + u.application() + ` LOGIN PASSWORD 'secret'; GRANT INSERT ON numbers TO ` + u.application())
	e2e.ExecIn(u.T, u.logins.Owner, `SELECT txsvc.grant_publish('`+u.application()+`')`)

	await.Success(u.T, servicetest.RecoverLimit, func() error { return u.call(publishSent) }) // the replica declares the topic
	u.states["sent"] = "delivered"
	u.visible["sent"] = 1

	if u.release.has(sinceSchedule) {
		u.mustCall(scheduleDue)
		u.mustCall(scheduleLater)
		u.mustCall(scheduleUnwanted)
		u.mustCall(`SELECT txsvc.cancel('cancelled'), $1::text`)
		u.states["due"] = "scheduled"
		u.states["later"] = "scheduled"
		u.states["cancelled"] = "cancelled"
	}
}

// leaveBatchInFlight kills a replica when the broker has stored a part of a batch,
// or all of it.
func (u *upgrade) leaveBatchInFlight() {
	u.T.Helper()

	s := u.start("TXSVC_FAILPOINT=relay-answered")
	u.mustCall(publishNumbers("batch", 1, 5))
	s.AwaitDeath()

	if got := u.Value(`SELECT coalesce(sum(cardinality(places)), 0) FROM ` + u.release.batchLeases()); got != 5 {
		u.T.Fatalf("got %d messages in flight, want 5", got)
	}
}

// leaveWaiting publishes while no replica runs. The time of a scheduled message comes.
func (u *upgrade) leaveWaiting() {
	u.T.Helper()
	if !u.release.has(sincePublish) {
		return
	}

	u.mustCall(publishNumbers("batch", 6, 10))
	u.mustCall(publishReserved)
	u.states["reserved"] = "reservation"
	u.visible["reserved"] = 1
	if got := u.Value(`SELECT count(*) FROM txsvc.published`); got != 11 {
		u.T.Fatalf("got %d waiting messages, want 11", got)
	}

	if u.release.has(sinceSchedule) {
		u.Exec(`UPDATE txsvc.transactions SET deliver_at = now() WHERE id = 'due'`)
		u.visible["due"] = 1
	}
}

// publishThroughout runs an application with a session at each isolation level.
// No transaction may fail. Each session has committed before the function returns,
// and commits again before stop returns.
func (u *upgrade) publishThroughout() (stop func()) {
	u.T.Helper()
	if !u.release.has(sincePublish) {
		return func() {}
	}

	levels := []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead}
	commits := make([]atomic.Int64, len(levels))
	running, cancel := context.WithCancel(u.T.Context())
	var sessions sync.WaitGroup
	for i, level := range levels {
		conn := u.connectApplication()
		u.T.Cleanup(sessions.Wait) // before the connection closes
		sessions.Go(func() {
			pace := time.NewTicker(20 * time.Millisecond)
			defer pace.Stop()

			for n := 1; running.Err() == nil; n++ {
				if err := u.transact(conn, level, n); err != nil {
					u.T.Errorf("the application's transaction %d at %s: %v", n, level, err)
				}
				commits[i].Add(1)
				<-pace.C
			}
		})
	}

	awaitCommits := func() {
		for i := range commits {
			before := commits[i].Load()
			await.True(u.T, servicetest.RecoverLimit, "the application goes on", func() bool { return commits[i].Load() > before+1 })
		}
	}
	awaitCommits()

	return func() {
		awaitCommits()
		cancel()
		sessions.Wait()
		u.expectNumbers()
	}
}

// transact publishes the n-th message of a session. It also schedules a message,
// and cancels it.
func (u *upgrade) transact(conn *pgx.Conn, level pgx.TxIsoLevel, n int) error {
	ctx := context.Background()
	key := strings.ReplaceAll(string(level), " ", "-")

	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: level}, func(tx pgx.Tx) error {
		const publish = `INSERT INTO numbers VALUES (txsvc.publish($1, $2, 'text'::text), $3)`
		if _, err := tx.Exec(ctx, publish, u.events, key, n); err != nil || !u.release.has(sinceSchedule) {
			return err
		}

		const schedule = `SELECT txsvc.schedule($1, $2, 'text'::text, now() + interval '1 day', id => $3), txsvc.cancel($3)`
		_, err := tx.Exec(ctx, schedule, u.events, key, fmt.Sprint(key, "-", n))

		return err
	})
}

// expectNumbers expects each message that the application has noted.
func (u *upgrade) expectNumbers() {
	u.T.Helper()

	rows, _ := u.DB.Query(u.T.Context(), `SELECT id FROM numbers`) // CollectRows returns the error
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		u.T.Fatal(err)
	}

	for _, id := range ids {
		u.visible[id] = 1
	}
}

// checkPublishedIDs repeats the calls with chosen ids, which must add no message.
// It also cancels the message that the release has scheduled for later.
func (u *upgrade) checkPublishedIDs() {
	u.T.Helper()
	if !u.release.has(sincePublish) {
		return
	}

	u.mustCall(publishSent)
	u.mustCall(publishReserved)
	for _, id := range []string{"sent", "reserved"} {
		err := u.call(`SELECT txsvc.publish($1, '` + id + `', 'other'::text, id => '` + id + `')`)
		if e, ok := errors.AsType[*pgconn.PgError](err); !ok || e.Code != "TX028" {
			u.T.Errorf("another message with the id %s: got %v, want TX028", id, err)
		}
	}

	if u.release.has(sinceSchedule) {
		u.mustCall(scheduleLater)
		if got := u.storedStates(); got["later"] != "scheduled" || got["cancelled"] != "cancelled" {
			u.T.Errorf("got the states %s and %s, want scheduled and cancelled", got["later"], got["cancelled"])
		}
		u.mustCall(`SELECT txsvc.cancel('later'), $1::text`)
	}
}
