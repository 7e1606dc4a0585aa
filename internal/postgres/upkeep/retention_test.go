package upkeep_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/pgtest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const week = 7 * 24 * time.Hour

// insertOld inserts rows in all states. Their ids contain state, delivery and
// age in hours.
const insertOld = `WITH written AS (INSERT INTO txsvc.transactions (id, kind, state, delivery, abandoned, shard_key, topic,
	tag, broker, queue_id,
		selector, reason, uniq_key, commit_log_offset, queue_offset, body, created_at, decided_at, lease_until,
		delivered_at, expires_at)
	SELECT concat_ws('/', state, delivery, abandoned, hours, n), 'orders', state, delivery, abandoned, 'key',
		'topic', '', 'broker-a', 0,
		'hash', '', 'u', 0, 0, CASE delivery WHEN 'pending' THEN 'x'::bytea END, now() - hours * interval '1 hour',
		CASE WHEN state <> 'prepared' THEN now() - hours * interval '1 hour' END,
		CASE delivery WHEN 'pending' THEN 'infinity'::timestamptz END,
		CASE delivery WHEN 'delivered' THEN now() - hours * interval '1 hour' END, CASE state WHEN 'prepared' THEN now() END
	FROM (VALUES ('committed', 'delivered', false), ('committed', 'pending', false), ('rolled_back', 'none', false),
		('rolled_back', 'none', true), ('prepared', 'none', false)) AS s (state, delivery, abandoned),
		(VALUES (1), (167), (169), (1000)) AS a (hours), generate_series(1, $1) AS n
	RETURNING id, kind, state)
	INSERT INTO txsvc.prepared (id, kind, expires_at, due_at) SELECT id, kind, now(), now() FROM written WHERE state = 'prepared'`

// env is the database of one test.
type env struct {
	t    testing.TB
	db   *postgres.DB
	side *pgxpool.Pool
}

func setup(t testing.TB) *env {
	t.Helper()
	url := stacktest.NewMigrated(t)
	db, err := postgres.Open(t.Context(), url, patient.Timing(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(db.Close)

	return &env{t: t, db: db, side: pgtest.NewPool(t, url)}
}

func (e *env) exec(sql string, args ...any) {
	e.t.Helper()
	if len(args) == 0 {
		args = []any{pgx.QueryExecModeSimpleProtocol} // allows several statements in one text
	}
	if _, err := e.side.Exec(e.t.Context(), sql, args...); err != nil {
		e.t.Fatalf("%s: %v", sql, err)
	}
}

func (e *env) retention() *upkeep.Sweeper {
	return upkeep.NewSweeper(e.db, week, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
}

// sweep makes steps until none is due, and returns the number of deleted rows.
func (e *env) sweep(r *upkeep.Sweeper) (total int64) {
	e.t.Helper()
	for {
		stepped, deleted, err := r.Step(e.t.Context())
		if err != nil {
			e.t.Fatal(err)
		}
		total += deleted
		if !stepped {
			return total
		}
	}
}

func (e *env) ids() []string {
	e.t.Helper()
	rows, err := e.side.Query(e.t.Context(), `SELECT id FROM txsvc.transactions ORDER BY id`)
	if err != nil {
		e.t.Fatal(err)
	}
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		e.t.Fatal(err)
	}
	return ids
}

// Retention only deletes rows that are decided, delivered and old. A row whose
// message is not known to be visible stays for ever.
func TestRetentionDeletesWhatIsOldAndDone(t *testing.T) {
	e := setup(t)
	const each = 2000 // enough for several steps
	e.exec(insertOld, each)
	before := e.ids()

	got := e.sweep(e.retention())
	if want := int64(3 * 2 * each); got != want {
		t.Errorf("deleted %d, want %d", got, want)
	}

	want := slices.DeleteFunc(before, func(id string) bool {
		old := strings.Contains(id, "/169/") || strings.Contains(id, "/1000/")
		return old && !strings.Contains(id, "pending") && !strings.Contains(id, "prepared")
	})
	if got := e.ids(); !slices.Equal(got, want) {
		t.Errorf("%d rows are left, want %d", len(got), len(want))
	}
}

// A sweep deletes the entries of txsvc.visible once their rows are past the
// retention, for all processes.
func TestRetentionForgetsTimes(t *testing.T) {
	e := setup(t)
	e.exec(`INSERT INTO txsvc.visible
		SELECT 'producer-' || p, now() - n * interval '1 day', ''
		FROM generate_series(1, 3) AS p, generate_series(0, 20) AS n`)
	e.exec(`INSERT INTO txsvc.visible
		SELECT 'producer-2', now() - interval '40 days' + n * interval '1 s', ''
		FROM generate_series(1, 6000) AS n`)

	for range 2 {
		e.exec(`UPDATE txsvc.retention SET next_at = now()`)
		e.sweep(upkeep.NewSweeper(e.db, 7*24*time.Hour, prometheus.NewRegistry(), slog.New(slog.DiscardHandler)))
	}

	rows, err := e.side.Query(t.Context(), `SELECT DISTINCT round(extract(epoch FROM now() - before) / 86400)::int
			|| ' ' || count(*)
		FROM txsvc.visible
		GROUP BY before
		ORDER BY 1`)
	if err != nil {
		t.Fatal(err)
	}
	got, err := pgx.CollectRows(rows, pgx.RowTo[string])
	want := []string{"0 3", "1 3", "2 3", "3 3", "4 3", "5 3", "6 3", "7 3", "8 3"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got days and entries %v, %v, want %v", got, err, want)
	}
}

// Even with a short retention, abandoned rows stay for a day, because a process
// that was stopped may still try to commit a half message that they fence.
func TestRetentionLeavesFencesForADay(t *testing.T) {
	e := setup(t)
	e.exec(insertOld, 1)
	e.exec(`UPDATE txsvc.transactions SET decided_at = now() - interval '23 hours'
		WHERE id LIKE '%/167/%' AND state <> 'prepared'`)

	e.sweep(upkeep.NewSweeper(e.db, time.Minute, prometheus.NewRegistry(), slog.New(slog.DiscardHandler)))
	got := slices.DeleteFunc(e.ids(), func(id string) bool { return !strings.HasPrefix(id, "rolled_back") })
	if want := []string{"rolled_back/none/t/1/1", "rolled_back/none/t/167/1"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// After a sweep, no replica begins another one too early.
func TestRetentionPauses(t *testing.T) {
	e := setup(t)
	e.sweep(e.retention())

	e.exec(insertOld, 1)
	if deleted := e.sweep(e.retention()); deleted != 0 {
		t.Errorf("%d rows were deleted in a sweep too many", deleted)
	}

	e.exec(`UPDATE txsvc.retention SET next_at = now()`)
	if deleted := e.sweep(e.retention()); deleted != 6 {
		t.Errorf("%d rows were deleted in the next sweep, want 6", deleted)
	}
}

// Replicas share one sweep. No row is deleted twice, and no block is skipped.
func TestRetentionOfSeveralReplicas(t *testing.T) {
	e := setup(t)
	const each = 3000
	e.exec(insertOld, each)

	var mu sync.Mutex
	var total int64
	var replicas sync.WaitGroup
	for range 4 {
		r := e.retention()
		replicas.Go(func() {
			for idle := 0; idle < 100; {
				stepped, deleted, err := r.Step(t.Context())
				if err != nil {
					t.Error(err)
					return
				}

				mu.Lock()
				total += deleted
				mu.Unlock()
				if !stepped {
					idle++
				}
			}
		})
	}
	replicas.Wait()

	total += e.sweep(e.retention())
	if total != 3*2*each {
		t.Errorf("deleted %d, want %d", total, 3*2*each)
	}
}

// The sweep skips a locked row without waiting for it.
func TestRetentionPassesLockedRows(t *testing.T) {
	e := setup(t)
	e.exec(insertOld, 1)

	tx, err := e.side.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }()
	const lock = `SELECT 1 FROM txsvc.transactions WHERE id = 'committed/delivered/f/169/1' FOR UPDATE`
	if _, err := tx.Exec(t.Context(), lock); err != nil {
		t.Fatal(err)
	}

	if deleted := e.sweep(e.retention()); deleted != 5 {
		t.Errorf("deleted %d, want all 6 but the locked one", deleted)
	}
}

// A sweep removes the bodies that were kept only for a repair, when no repair
// can need them any more.
func TestBodiesAreDropped(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.exec(`INSERT INTO txsvc.brokers (broker, run, seen_at, known_since)
			VALUES ('up', '', now(), now()), ('away', '', now() - interval '90 minutes', now()),
				('waits', '', now(), now()), ('quiet', 'a', now(), now());
		INSERT INTO txsvc.receipts VALUES ('quiet', 'a', now() - interval '2 hours', 't 0', 0, 9, now()),
			('up', 'an earlier run', now() - interval '2 hours', 't 0', 0, 9, now());
		INSERT INTO txsvc.losses VALUES ('waits', now(), 'waiting', now(), now(), 1, 0, true, '[]');
		INSERT INTO txsvc.transactions (id, broker, delivered_at, drops_body, kind, state, delivery, shard_key,
			topic, tag, queue_id, selector, reason,
			uniq_key, commit_log_offset, queue_offset, body, created_at, decided_at)
		SELECT id, broker, now() - minutes * interval '1 minute', drops, 'orders', 'committed', 'delivered',
			'k', 't', '', 0, '', '', 'u', 0, 0, 'x', now(), now()
		FROM (VALUES ('old', 'up', 120, true), ('behind a proxy', 'unknown', 120, true),
			('long before it went', 'away', 160, true),
			('young', 'up', 50, true), ('kept', 'up', 120, NULL), ('just before it went', 'away', 120, true),
			('lost', 'waits', 120, true),
			('the last receipt', 'quiet', 120, true), ('long before the last receipt', 'quiet', 190, true))
			AS r (id, broker, minutes, drops)`)

	e.sweep(e.retention())
	var got []string
	const withoutBody = `SELECT array_agg(id ORDER BY id) FROM txsvc.transactions WHERE body IS NULL`
	if err := e.side.QueryRow(t.Context(), withoutBody).Scan(&got); err != nil {
		t.Fatal(err)
	}
	want := []string{"behind a proxy", "long before it went", "long before the last receipt", "old"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q without a body, want %q", got, want)
	}
}

// TestNoJIT: the service's sessions compile no statements. A step turns JIT off
// by itself, because a pooler keeps no settings of a session.
func TestNoJIT(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithURL(func(url string) string { return url + "&jit=on" }),
		pgtest.WithTables(`CREATE TABLE seen (jit text);
		CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			INSERT INTO seen VALUES (current_setting('jit'));
			RETURN NULL;
		END $$;
		CREATE TRIGGER see AFTER UPDATE ON txsvc.retention EXECUTE FUNCTION see()`))

	sweeper := upkeep.NewSweeper(e.Store.DB, time.Hour, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if _, _, err := sweeper.Step(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := pgtest.Value[string](e, `SELECT jit || ' ' || current_setting('jit') FROM seen`); got != "off off" {
		t.Errorf("got the settings %q of a step and of a session, want off for both", got)
	}
}

// A trigger lets each statement time out that deletes more than 200 rows. The
// sweep still deletes all old rows.
func TestStepsShrink(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.exec(insertOld, 200)
	e.exec(`CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF (SELECT count(*) FROM deleted) > 200 THEN RAISE query_canceled; END IF;
			RETURN NULL;
		END $$;
		CREATE TRIGGER slow AFTER DELETE
		ON txsvc.transactions REFERENCING OLD TABLE AS deleted EXECUTE FUNCTION slow()`)
	sweeper := upkeep.NewSweeper(e.db, week, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))

	var got int64
	for range 200 {
		_, deleted, _ := sweeper.Step(t.Context()) // steps that are too large fail
		got += deleted
	}

	if got != 1200 {
		t.Errorf("got %d deleted rows, want 1200", got)
	}
}
