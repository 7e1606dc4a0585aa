//go:build full || long

package promises

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const plannedKinds = `
topics: {%[1]s: {ordered: true}}
kinds:
  half: {topic: %[1]s, ordered: false, local: {sql: select 1}}
  batch: {topic: %[1]s, ordered: false, batch: true, local: {sql: select 1}}
  outbox: {topic: %[1]s, ordered: false, delivery: outbox, local: {sql: select 1}}
  ordered: {topic: %[1]s, ordered: true, local: {sql: select 1}}
  line: {topic: %[1]s, ordered: true, delivery: outbox, local: {sql: select 1}}
  further: {topic: %[1]s, ordered: true, local: {sql: "select txsvc.publish('%[1]s', @shard_key, 'x')"}}
  external: {topic: %[1]s, ordered: false, local: {external: {expires_after: 1h}}}
`

// insertOutboxRows takes a topic, a broker, a delivery and a number. Every
// second row is ordered.
const insertOutboxRows = `INSERT INTO txsvc.transactions (id, kind, state, delivery, topic, broker, shard_key, tag,
		queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, body, created_at, decided_at, lease_until,
		delivered_at, outbox, ordered, seq)
	SELECT gen_random_uuid(), 'outbox', 'committed', '%[3]s', '%[1]s', '%[2]s', '%[2]s-' || n %% 4, '',
		0, '', '', upper(md5(random()::text)), -1, -1, 'x', at, at, CASE '%[3]s' WHEN 'pending' THEN at END,
		CASE '%[3]s' WHEN 'delivered' THEN at END, true, n %% 2 = 0, CASE n %% 2 WHEN 0 THEN nextval('txsvc.seq') END
	FROM generate_series(1, %[4]d) AS n, LATERAL (SELECT now() - interval '2 hours' + n * interval '1 ms') AS t (at)`

// vacuumedUnderTraffic gives the statistics of a vacuum that has found few rows in
// the large partial indexes. These then look costlier than transactions_due.
const vacuumedUnderTraffic = `UPDATE pg_class SET reltuples = 2, relpages = pg_relation_size(oid) / 8192
	WHERE oid IN (SELECT indexrelid FROM pg_index WHERE indpred IS NOT NULL) AND relname <> 'transactions_due'`

const (
	plannedRounds = 12 // PostgreSQL may change to a generic plan at a session's sixth call
	// frequentCalls is the number of calls from which a statement counts as frequent.
	frequentCalls = plannedRounds / 2
)

// TestFrequentStatements: no frequent statement reads more because ten times as
// many messages wait, whatever the statistics say, or because a snapshot keeps ten
// times as many dead rows. PostgreSQL lists the statements of a running service,
// so the test also covers new ones.
func TestFrequentStatements(t *testing.T) {
	t.Parallel()

	for _, version := range []string{"14.20", devstack.PostgresVersion} {
		for name, statistics := range map[string]struct{ atRest, withBacklog string }{
			"no statistics":           {},
			"an idle hour":            {atRest: `VACUUM ANALYZE`},
			"an idle hour and vacuum": {atRest: `VACUUM ANALYZE`, withBacklog: vacuumedUnderTraffic},
			"a backlog":               {withBacklog: `ANALYZE`},
		} {
			t.Run(version+" "+name, func(t *testing.T) {
				t.Parallel()
				e := newPlannedEnv(t, version)
				e2e.ExecIn(t, e.DatabaseURL, statistics.atRest)

				measure := func(more int) map[int64]statementCost {
					addBacklog(e, more)
					e2e.ExecIn(t, e.DatabaseURL, statistics.withBacklog)
					return measureStatements(e, false)
				}
				small := measure(1000)
				large := measure(9000)

				compareCosts(t, small, large)
			})
		}

		t.Run(version+" dead rows", func(t *testing.T) {
			t.Parallel()
			e := newPlannedEnv(t, version)
			e.Start().Ready().Stop() // it gives the topic a row in txsvc.sending
			e.Exec(fmt.Sprintf(insertOutboxRows, e.Topic, "down", "pending", 4))
			holdSnapshot(e)

			measure := func(more int) map[int64]statementCost {
				e2e.ExecIn(t, e.DatabaseURL, fmt.Sprintf(insertShortLived, e.Topic, more))
				e2e.ExecIn(t, e.DatabaseURL, fmt.Sprintf(endShortLived, e.Topic, more))
				return measureStatements(e, true)
			}
			small := measure(1000)
			large := measure(9000)

			compareCosts(t, small, large)
		})
	}
}

func newPlannedEnv(t *testing.T, version string) *servicetest.Env {
	t.Helper()

	stack := stacktest.Private(t, devstack.Options{
		DatabaseOnly:    true,
		PostgresVersion: version,
		PostgresConfig:  map[string]string{"shared_preload_libraries": "pg_stat_statements", "autovacuum": "off"},
	})
	e := servicetest.NewEnvMigrating(t, stack.DatabaseURL(), stacktest.Shared(t).Nameservers)
	e.Config = e.WriteConfig(fmt.Sprintf(plannedKinds, e.Topic))

	e.Exec(`CREATE EXTENSION pg_stat_statements; UPDATE txsvc.retention SET next_at = now() + interval '30 minutes'`)
	e.Exec(fmt.Sprintf(insertOutboxRows, e.Topic, "gone", "delivered", 2000))
	e.Exec(fmt.Sprintf(`INSERT INTO txsvc.topics (name, ordered, selector)
		VALUES ('%s', true, 'hash'), ('other', true, 'hash')`, e.Topic))

	return e
}

// addBacklog adds n messages of each sort that waits: for a broker that is down,
// for another service, and for next week.
func addBacklog(e *servicetest.Env, n int) {
	e.Exec(fmt.Sprintf(insertOutboxRows, e.Topic, "down", "pending", 2*n))
	e.Exec(fmt.Sprintf(`SELECT txsvc.publish('other', 'k', 'x'), txsvc.schedule('%s', 'k', 'x', now() + interval '7 days')
		FROM generate_series(1, %d)`, e.Topic, n))
}

// insertShortLived and endShortLived take a topic and a number. They leave the dead
// rows of that many messages for each key that the test uses.
const (
	insertShortLived = `INSERT INTO txsvc.transactions (id, kind, state, delivery, topic, broker, shard_key, tag,
			queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, created_at, decided_at, lease_until,
			deliver_at, outbox, ordered, seq)
		SELECT gen_random_uuid(), 'short', 'committed', delivery, '%[1]s', 'broker-a', key, '',
			0, '', '', '', -1, -1, at, at, at, at, outbox, ordered, nextval('txsvc.seq')
		FROM generate_series(1, %[2]d) AS n, LATERAL (SELECT now() - interval '3 hours' + n * interval '1 ms') AS t (at),
			(VALUES ('half', 'pending', false, false), ('outbox', 'pending', true, false),
				('ordered', 'pending', false, true), ('line', 'pending', true, true),
				('k', 'pending', true, true), ('k', 'scheduled', true, false)) AS w (key, delivery, outbox, ordered);
		SELECT txsvc.publish('%[1]s', key, 'x') FROM generate_series(1, %[2]d), unnest('{ordered,line,k}'::text[]) AS key`

	endShortLived = `DELETE FROM txsvc.transactions WHERE kind = 'short';
		DELETE FROM txsvc.published WHERE NOT reserved;
		WITH live AS (DELETE FROM txsvc.sending RETURNING batch)
		INSERT INTO txsvc.sending (topic, batch, sender)
			SELECT '%[1]s', batch + n, gen_random_uuid() FROM live, generate_series(1, %[2]d) AS n;
		COMMIT;
		DELETE FROM txsvc.sending WHERE batch < (SELECT max(batch) FROM txsvc.sending)`
)

// holdSnapshot keeps dead rows in the database until the test ends.
func holdSnapshot(e *servicetest.Env) {
	conn, err := pgx.Connect(e.T.Context(), e.DatabaseURL)
	if err != nil {
		e.T.Fatal(err)
	}
	e.T.Cleanup(func() { _ = conn.Close(context.Background()) })

	if _, err := conn.Exec(e.T.Context(), `BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT`); err != nil {
		e.T.Fatal(err)
	}
}

type statementCost struct {
	ID      int64
	Text    string
	Calls   int
	Buffers int // per call
}

// measureStatements sends messages on each way through a new replica.
func measureStatements(e *servicetest.Env, hasSnapshot bool) map[int64]statementCost {
	e.Exec(`SELECT pg_stat_statements_reset()`)
	s := e.Start("TXSVC_DATABASE_URL=" + e.DatabaseURL + "&pool_max_conns=4").Ready()
	defer s.Stop()

	// New sessions read the catalogs, and their first calls have other plans.
	for range plannedRounds {
		sendOnEachWay(e, s)
	}
	if hasSnapshot {
		await.True(e.T, time.Minute, "the replica has noticed the snapshot", func() bool {
			return e.Value(`SELECT count(*) FROM pg_stat_statements WHERE query LIKE 'WITH coming %' AND calls > 1`) > 0
		})
	}

	e.Exec(`SELECT pg_stat_statements_reset()`)
	for range plannedRounds {
		sendOnEachWay(e, s)
	}

	found, _ := e.DB.Query(e.T.Context(), `SELECT queryid, query, calls, (shared_blks_hit + shared_blks_read) / calls
		FROM pg_stat_statements WHERE calls > 0`) // CollectRows returns the error
	costs, err := pgx.CollectRows(found, pgx.RowToStructByPos[statementCost])
	if err != nil {
		e.T.Fatal(err)
	}

	byID := make(map[int64]statementCost)
	for _, c := range costs {
		byID[c.ID] = c
	}
	return byID
}

func sendOnEachWay(e *servicetest.Env, s *servicetest.Service) {
	round := fmt.Sprint("-", e2e.RequestCounter.Add(1))

	var ids []string
	for _, kind := range []string{"half", "batch", "outbox", "ordered", "line", "further", "external"} {
		request := fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %[1]q, "payload": {}}`, kind, kind+round)
		ids = append(ids, s.MustPost("/v1/transactions", request, http.StatusCreated).ID)
	}
	s.MustPost("/v1/transactions/external"+round+"/commit", `{}`, http.StatusOK)

	// This id looks like that of a published message.
	request := fmt.Sprintf(`{"kind": "half", "id": "%032X", "shard_key": "half", "payload": {}}`, e2e.RequestCounter.Add(1))
	s.MustPost("/v1/transactions", request, http.StatusCreated)

	// The inserted rows are late messages of another replica.
	late := strings.Replace(insertOutboxRows, "2 hours", "1 second", 1)
	e.Exec(fmt.Sprintf(late, e.Topic, "broker-a", "pending", 2) + `; NOTIFY txsvc_relay`)
	e.Exec(fmt.Sprintf(`SELECT txsvc.schedule('%[1]s', 'k', 'x', now()),
		txsvc.cancel(txsvc.schedule('%[1]s', 'k', 'x', now() + interval '1 day'))`, e.Topic))
	e.Publish(`'k', 'x', id => 'published` + round + `'`)
	ids = append(ids, e.Publish(`'k', 'x', id => 'published`+round+`'`), e.Publish(`'k', 'x'`))

	for _, id := range ids {
		s.AwaitDelivery(id)
	}
}

func compareCosts(t *testing.T, small, large map[int64]statementCost) {
	t.Helper()

	// Indexes get deeper, and batches differ in size.
	const factor, slack = 2, 40

	frequent := 0
	for id, after := range large {
		if after.Calls < frequentCalls {
			continue
		}

		frequent++
		if before := small[id].Buffers; after.Buffers > factor*before+slack {
			t.Errorf("got %d buffers a call, and %d with a tenth of the backlog: %.300s",
				after.Buffers, before, strings.Join(strings.Fields(after.Text), " "))
		}
	}

	t.Logf("compared %d statements", frequent)
	if frequent < 25 {
		t.Errorf("got %d frequent statements, want at least 25", frequent)
	}
}
