package localtx_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

const tables = notes + `; ` + counters + `; CREATE TABLE positive (id text PRIMARY KEY, n int CHECK (n > 0))`

// newBatching returns an environment for tests of batches. It adds the kinds
// "sql" and "positive" to those of counting.
func newBatching(t *testing.T, opts ...pgtest.Option) *pgtest.Env {
	t.Helper()
	return counting(t, append([]pgtest.Option{
		pgtest.WithTables(tables),
		pgtest.WithProgram("sql", noteSQL),
		pgtest.WithProgram("positive", pgtest.SQL(t,
			`INSERT INTO positive VALUES (@id, (@payload->>'n')::int) RETURNING n`)),
	}, opts...)...)
}

// unhurried gives the statements of a batch more time. On a busy machine, a
// statement can miss the default limit. Its transaction is then repeated alone,
// which changes the number of runs and round trips.
func unhurried() pgtest.Option {
	timing := patient.Timing()
	timing.BatchTimeout = pgtest.Patience / 4
	return pgtest.WithTiming(timing)
}

func look(t *testing.T, s *pgtest.Store) {
	t.Helper()
	if err := s.Residue.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// together starts the attempts one after the other, lets them wait, and runs
// them in one batch.
func together(t testing.TB, e *pgtest.Env, attempts ...*txn.Attempt) (outcomes []txn.Outcome) {
	t.Helper()
	var done []<-chan txn.Outcome
	release := e.Store.Hold(t)
	for i, a := range attempts {
		done = append(done, e.RunInBackground(a))
		await.True(t, pgtest.Patience, a.Kind.Name+" to wait", func() bool { return e.Store.Held() == i+1 })
	}
	release()

	for _, o := range done {
		outcomes = append(outcomes, pgtest.Wait(t, "outcome", o))
	}
	return outcomes
}

func positive(id string, n int) *txn.Attempt {
	return pgtest.Attempt("positive", id, fmt.Sprintf(`{"n": %d}`, n))
}

// mixed returns four attempts of different sorts.
func mixed(prefix string) []*txn.Attempt {
	return []*txn.Attempt{
		pgtest.Attempt("orders", prefix+"orders", pgtest.Order),
		pgtest.Outbox(pgtest.Attempt("sql", prefix+"outbox", pgtest.Order)),
		positive(prefix+"positive", 3),
		ordered("counted", prefix+"ordered", prefix),
	}
}

// Waiting local transactions share one round trip. Each has its own database
// transaction, row and result.
func TestBatcher(t *testing.T) {
	t.Parallel()

	p := pgtest.NewProxy(t)
	e := newBatching(t, unhurried(), pgtest.WithURL(func(url string) string {
		return p.Through(url) + "&pool_max_conns=1"
	}))
	e.Exec(`CREATE FUNCTION unrelated(q text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE q; END $$`)
	look(t, e.Store)
	together(t, e, mixed("warm-")...) // prepares their statements
	e.Store.ForgetStats()             // the warm-up may have counted as a slow batch

	before := p.Requests()
	attempts := mixed("tx-")
	outcomes := together(t, e, attempts...)
	if got := p.Requests() - before; got != 1 {
		t.Errorf("got %d round trips, want 1", got)
	}

	for i, o := range outcomes {
		pgtest.WantKind(t, o, txn.OutcomeCommitted)
		a := attempts[i]
		if diff := cmp.Diff(e.Find(a.Request.ID), o.Transaction); diff != "" {
			t.Errorf("%s: (-found +outcome):\n%s", a.Request.ID, diff)
		}
		if o.Lease.ID != a.Request.ID || o.Head != a.Kind.Ordered {
			t.Errorf("%s: got the lease %+v, head %t", a.Request.ID, o.Lease, o.Head)
		}
	}

	n := pgtest.Value[int](e, `SELECT count(DISTINCT xmin::text) FROM txsvc.transactions WHERE id LIKE 'tx-%'`)
	if n != len(attempts) {
		t.Errorf("got %d database transactions, want %d", n, len(attempts))
	}
}

// Each ordered transaction learns whether it is the head of its own key.
func TestBatcherOrderedKeys(t *testing.T) {
	t.Parallel()
	e := newBatching(t, unhurried())
	pgtest.WantKind(t, e.Store.Run(t.Context(), ordered("counted", "b1", "b")), txn.OutcomeCommitted) // stays pending
	outcomes := together(t, e, ordered("counted", "c1", "c"), positive("other", 1), ordered("counted", "b2", "b"),
		ordered("counted", "a1", "a"))
	for i, want := range []bool{true, false, false, true} {
		pgtest.WantKind(t, outcomes[i], txn.OutcomeCommitted)
		if got := outcomes[i]; got.Head != want {
			t.Errorf("%s: got head %t, want %t", got.Transaction.ID, got.Head, want)
		}
	}
}

// A transaction that fails is rolled back, wherever it stands in the batch, and
// no other one is repeated.
func TestBatcherFails(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		kind string
		want txn.OutcomeKind
		runs int
	}{
		"rejected": {"rejected", txn.OutcomeRejected, 1},
		"not now":  {"not now", txn.OutcomeFailed, 1},
		"taken":    {"taken", txn.OutcomeTaken, 1},
		// It runs again alone, because others could be the cause.
		"fails":                     {"fails", txn.OutcomeFailed, 2},
		"rejected at COMMIT":        {"late", txn.OutcomeRejected, 1},
		"does not serialize":        {"unserial", txn.OutcomeCommitted, 2},
		"its session is terminated": {"terminated", txn.OutcomeCommitted, 2},
	} {
		for position := range 3 {
			t.Run(fmt.Sprint(name, " ", position), func(t *testing.T) {
				t.Parallel()

				runs := `INSERT INTO runs VALUES (@id, nextval('run'))`
				once := func(then string) string { // SQL that evaluates the expression only in the first run
					return `SELECT CASE WHEN currval('run') = 1 THEN ` + then + ` END`
				}
				const raise = `CREATE FUNCTION raise(state text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'no' USING ERRCODE = state; END $$`
				e := newBatching(t, unhurried(),
					pgtest.WithTables(tables+
						`; CREATE SEQUENCE run; CREATE SEQUENCE ends MAXVALUE 2; CREATE TABLE runs (id text, n int); `+pgtest.LateGate+`; `+raise),
					pgtest.WithPrograms(func(add func(string, task.Program)) {
						for kind, then := range map[string]string{
							"rejected":   `SELECT raise('P0001')`,
							"not now":    `SELECT @id::text::int AS n`,
							"taken":      `SELECT 1 AS n`,
							"fails":      `SELECT nextval('ends') + nextval('ends') + nextval('ends') AS n`,
							"late":       `INSERT INTO late VALUES (-1)`,
							"unserial":   once(`raise('40001')`),
							"terminated": once(`pg_terminate_backend(pg_backend_pid())::int`),
						} {
							add(kind, pgtest.SQL(t, runs+`; `+then))
						}
					}))
				e.CommitOrders("taken")

				attempts := []*txn.Attempt{positive("one", 1), ordered("counted", "two", "key"), positive("three", 1)}
				attempts = slices.Insert(attempts[:2], position, pgtest.Attempt(tt.kind, tt.kind, `{}`))
				wantRuns := pgtest.Value[int](e, `SELECT count(*) FROM runs`) + tt.runs

				for i, o := range together(t, e, attempts...) {
					want := txn.OutcomeCommitted
					if i == position {
						want = tt.want
					}
					if o.Kind != want {
						t.Errorf("%d: got %s (%v), want %s",
							i, pgtest.OutcomeNames[o.Kind], o.Err, pgtest.OutcomeNames[want])
					}

					committed := e.Count(`txsvc.transactions WHERE state = 'committed' AND uniq_key = $1`,
						attempts[i].Half.UniqKey)
					if (committed == 1) != (want == txn.OutcomeCommitted) {
						t.Errorf("%d: got %d committed rows after %s", i, committed, pgtest.OutcomeNames[o.Kind])
					}
				}

				if got := pgtest.Value[int](e, `SELECT last_value FROM run`); got != wantRuns {
					t.Errorf("it ran %d times, want %d", got, wantRuns)
				}
				if n := pgtest.Value[int](e, `SELECT n FROM counters WHERE key = 'key'`); n != 1 {
					t.Errorf("it was counted %d times, want once", n)
				}
			})
		}
	}
}

// If the reply to COMMIT gets lost, each transaction finds its outcome by its
// own row.
func TestBatcherReplyLost(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		act  pgtest.Action
		want txn.OutcomeKind
	}{"executed": {pgtest.CutAfter, txn.OutcomeCommitted}, "never arrived": {pgtest.CutBefore, txn.OutcomeFailed}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := pgtest.NewProxy(t)
			e := newBatching(t, unhurried(), pgtest.WithURL(func(url string) string {
				return p.Through(url) + "&pool_max_conns=4"
			}))
			e.Commit(mixed("warm-")...)

			p.Plan(tt.act)
			p.Strike()
			attempts := mixed("tx-")

			for i, o := range together(t, e, attempts...) {
				pgtest.WantKind(t, o, tt.want)
				resolution, _ := e.Decide(attempts[i])
				if committed := resolution == txn.ResolutionCommit; committed != (tt.want == txn.OutcomeCommitted) {
					t.Errorf("%s: got resolution %d after %s",
						attempts[i].Request.ID, resolution, pgtest.OutcomeNames[o.Kind])
				}
			}
		})
	}
}

// Local transactions run alone if they would affect others in a batch, or be
// affected by them.
func TestWhoRunsAlone(t *testing.T) {
	t.Parallel()

	type odd struct{}
	programs := map[string]task.Program{
		"setting":      pgtest.Statements(`SELECT set_config('app.tenant', $1, false)`),
		"session lock": pgtest.Statements(`SELECT pg_advisory_lock(1)`),
		"lock timeout": task.SQL{Statements: []task.Template{{Text: `SELECT 1`}}, LockTimeout: time.Second},
		"handler":      pgtest.Each(`INSERT INTO notes VALUES ($1)`),
		"isolation":    pgtest.Isolated(pgtest.Statements(`INSERT INTO notes VALUES ($1)`), pgx.ReadCommitted),
		"own type": pgtest.Planner(func(task.Input) (task.Plan, error) {
			return task.Plan{Statements: []task.Statement{{SQL: `SELECT $1::text`, Args: []any{(*odd)(nil)}}}}, nil
		}),
	}
	e := newBatching(t, pgtest.WithPrograms(func(add func(string, task.Program)) {
		for name, p := range programs {
			add(name, p)
		}
	}))
	defer e.Store.Hold(t)()

	for name := range programs {
		pgtest.WantKind(t, pgtest.Wait(t, name, e.RunInBackground(pgtest.Attempt(name, name, pgtest.Order))),
			txn.OutcomeCommitted)
	}

	large := pgtest.Attempt("sql", "large", `"`+strings.Repeat("x", 20<<10)+`"`)
	pgtest.WantKind(t, pgtest.Wait(t, "large body", e.RunInBackground(large)), txn.OutcomeCommitted)
	pgtest.Wait(t, "less time than a batch may take",
		e.RunInBackground(pgtest.Attempt("sql", "short", pgtest.Order, 50*time.Millisecond)))

	usual := pgtest.Attempt("sql", "usual", pgtest.Order)
	usual.Kind.Batch = false
	pgtest.WantKind(t, pgtest.Wait(t, "no option batch", e.RunInBackground(usual)), txn.OutcomeCommitted)

	e.Exec(`CREATE FUNCTION tell() RETURNS text LANGUAGE plpgsql AS $$ BEGIN SET app.tenant = 'a'; RETURN ''; END $$;
		ALTER TABLE notes ADD CHECK (tell() = '') NOT VALID`)
	look(t, e.Store)
	pgtest.WantKind(t, pgtest.Wait(t, "a function with residue",
		e.RunInBackground(pgtest.Attempt("sql", "code", pgtest.Order))), txn.OutcomeCommitted)
}

// django is a schema like Django's, with all foreign keys deferred, and with
// other things that depend on where a transaction begins and ends.
const django = `CREATE TABLE customers (id text PRIMARY KEY);
	CREATE TABLE purchases (id text PRIMARY KEY, customer text NOT NULL REFERENCES customers DEFERRABLE INITIALLY DEFERRED, xid text DEFAULT pg_current_xact_id()::text);
	CREATE TABLE jobs (id text PRIMARY KEY, taken text);
	CREATE VIEW versions AS SELECT id, xmin::text AS version FROM purchases;
	CREATE RULE tell AS ON DELETE TO jobs DO ALSO NOTIFY jobs;
	CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_notify('purchases', NEW.id); RETURN NEW; END $$;
	CREATE TRIGGER tell AFTER INSERT ON purchases FOR EACH ROW EXECUTE FUNCTION tell();
	INSERT INTO jobs SELECT 'job-' || n FROM generate_series(1, 100) AS n`

// Schemas and statements that depend on where a transaction begins and ends
// still share round trips, and each transaction gets the result that it would
// have alone.
func TestDjangoSharesRoundTrips(t *testing.T) {
	t.Parallel()

	p := pgtest.NewProxy(t)
	e := newBatching(t, unhurried(), pgtest.WithURL(func(url string) string {
		return p.Through(url) + "&pool_max_conns=1"
	}), pgtest.WithTables(tables+`; `+django),
		pgtest.WithProgram("buy", pgtest.SQL(t, `INSERT INTO purchases VALUES (@id, @shard_key);
			INSERT INTO customers VALUES (@shard_key) RETURNING (SELECT version FROM versions WHERE id = @id) AS version, pg_current_xact_id()::text AS xid`)),
		pgtest.WithProgram("work", pgtest.SQL(t,
			`SELECT set_config('app.job', @id, true), pg_advisory_xact_lock(7), pg_try_advisory_xact_lock(8);
			UPDATE jobs SET taken = @id WHERE id = (SELECT id FROM jobs WHERE taken IS NULL LIMIT 1 FOR UPDATE SKIP LOCKED)
			RETURNING current_setting('app.job') AS job, now()::text AS at`)))

	for _, want := range []int{0, 1} { // the first time, statements are prepared
		e.Store.ForgetStats()
		var attempts []*txn.Attempt
		for _, id := range []string{"a", "b"} {
			attempts = append(attempts, pgtest.Attempt("buy", fmt.Sprint("buy-", id, want), `{}`),
				pgtest.Attempt("work", fmt.Sprint("work-", id, want), `{}`))
		}

		before := p.Requests()
		for _, o := range together(t, e, attempts...) {
			pgtest.WantKind(t, o, txn.OutcomeCommitted)
		}
		if took := p.Requests() - before; want > 0 && took != want {
			t.Errorf("%d local transactions took %d round trips, want %d", len(attempts), took, want)
		}
	}

	n := e.Count(`purchases p JOIN txsvc.transactions t ON t.id = p.id
		WHERE p.xid = t.xmin::text AND t.result->>'version' = p.xid AND t.result->>'xid' = p.xid`)
	if n != e.Count("purchases") {
		t.Errorf("%d of %d purchases have the number of their own transaction", n, e.Count("purchases"))
	}

	n = e.Count(`(SELECT DISTINCT result->>'at' FROM txsvc.transactions
		WHERE kind = 'work' AND result->>'job' = id) AS t`)
	if n != e.Count("jobs WHERE taken IS NOT NULL") {
		t.Errorf("%d of %d jobs have a time of their own", n, e.Count("jobs WHERE taken IS NOT NULL"))
	}
}

// A batch only has transactions with the same timeout, because that bounds the
// wait for a connection and for the database.
func TestBatcherTimeouts(t *testing.T) {
	t.Parallel()
	p := pgtest.NewProxy(t)
	e := newBatching(t, unhurried(), pgtest.WithURL(func(url string) string {
		return p.Through(url) + "&pool_max_conns=1"
	}))

	for _, want := range []int{0, 2} { // the first time, statements are prepared
		e.Store.ForgetStats()
		before := p.Requests()
		prefix := fmt.Sprint(want)
		for _, o := range together(t, e, pgtest.Attempt("sql", prefix+"long-1", pgtest.Order),
			pgtest.Attempt("sql", prefix+"short", pgtest.Order, pgtest.Patience/2),
			pgtest.Attempt("orders", prefix+"long-2", pgtest.Order)) {
			pgtest.WantKind(t, o, txn.OutcomeCommitted)
		}
		if got := p.Requests() - before; want > 0 && got != want {
			t.Errorf("got %d round trips, want %d", got, want)
		}
	}
}

// If a batch would exceed the timeout of one request, its transactions are
// repeated alone and commit. The service must not mistake the delay for a
// hanging database.
func TestBatcherTakesLong(t *testing.T) {
	t.Parallel()
	steady := slices.Repeat([]string{`SELECT pg_sleep(0.05)`}, 20)
	e := newBatching(t, pgtest.WithProgram("steady", pgtest.Statements(steady...)))

	var attempts []*txn.Attempt
	for i := range 9 { // each takes a second
		attempts = append(attempts, pgtest.Attempt("steady", fmt.Sprint(i), `{}`, 7500*time.Millisecond))
	}
	for _, o := range together(t, e, attempts...) {
		pgtest.WantKind(t, o, txn.OutcomeCommitted)
	}
}

// Batches of two replicas lock the same rows in different orders. They do not
// wait for each other, because each lock ends with its own transaction.
func TestBatchersThatLockEachOther(t *testing.T) {
	t.Parallel()

	timing := patient.Timing()
	timing.BatchTimeout = 700 * time.Millisecond // less than the second after which PostgreSQL looks for deadlocks
	counts := pgtest.WithProgram("counts", pgtest.SQL(t, strings.ReplaceAll(count, "@shard_key", "@payload->>'key'")))
	e := newBatching(t, pgtest.WithTiming(timing), counts)
	other := *e
	other.Store = e.NewReplicaStore(pgtest.WithTiming(timing), counts)

	e.Commit(counted("0", "middle"))
	release := e.Lock(`UPDATE counters SET n = n`)

	others := make(chan []txn.Outcome, 1)
	go func() {
		others <- together(t, &other, counted("1-back", "z"), counted("2-back", "middle"), counted("3-back", "a"))
	}()
	own := make(chan []txn.Outcome, 1)
	go func() {
		own <- together(t, e, counted("1-forth", "a"), counted("2-forth", "middle"), counted("3-forth", "z"))
	}()

	e.AwaitWaiters(2)
	release()

	for _, o := range append(pgtest.Wait(t, "outcomes", own),
		pgtest.Wait(t, "outcomes of the other replica", others)...) {
		pgtest.WantKind(t, o, txn.OutcomeCommitted)
	}
	if n := pgtest.Value[int](e, `SELECT sum(n) FROM counters`); n != 7 {
		t.Errorf("got %d counted, want 7", n)
	}
}

// counted returns an attempt that increments the counter named key, and so
// locks that counter's row.
func counted(id, key string) *txn.Attempt {
	return pgtest.Attempt("counts", id, fmt.Sprintf(`{"key": %q}`, key))
}

// A deferred constraint that waits for a lock at COMMIT holds up others only
// for a short time.
func TestCommitThatWaits(t *testing.T) {
	t.Parallel()

	e := newBatching(t, pgtest.WithTables(tables+`; `+pgtest.LateGate), pgtest.WithPrograms(late))
	e.CommitOrders("warm")

	open := e.Lock(`SELECT FROM gate FOR UPDATE`)
	release := e.Store.Hold(t)
	var outcomes []<-chan txn.Outcome
	for i, a := range []*txn.Attempt{
		pgtest.Attempt("orders", "first", pgtest.Order),
		pgtest.Attempt("late", "waits", `{}`),
		pgtest.Attempt("orders", "last", pgtest.Order),
	} {
		outcomes = append(outcomes, e.RunInBackground(a))
		await.True(t, pgtest.Patience, a.Request.ID+" to wait", func() bool { return e.Store.Held() == i+1 })
	}

	release()
	pgtest.WantKind(t, pgtest.Wait(t, "first outcome", outcomes[0]), txn.OutcomeCommitted)
	pgtest.WantKind(t, pgtest.Wait(t, "last outcome", outcomes[2]), txn.OutcomeCommitted)

	open()
	pgtest.WantKind(t, pgtest.Wait(t, "outcome of the one that waits for a lock", outcomes[1]), txn.OutcomeCommitted)
}

// Slow kinds run alone. Kinds that are often refused still run in batches.
func TestWhoRunsApart(t *testing.T) {
	t.Parallel()

	e := newBatching(t, unhurried(), pgtest.WithProgram("slow", pgtest.SQL(t, `SELECT pg_sleep(0.01)`)))
	for i := 0; !e.Store.RunsApart("slow"); i++ {
		if i == 10 {
			t.Fatal("they still go together")
		}
		together(t, e, pgtest.Attempt("slow", fmt.Sprint(i, "a"), `{}`),
			pgtest.Attempt("slow", fmt.Sprint(i, "b"), `{}`))
	}

	release := e.Store.Hold(t)
	pgtest.Wait(t, "slow", e.RunInBackground(pgtest.Attempt("slow", "slow", `{}`)))
	release()

	for i := range 10 {
		together(t, e, positive(fmt.Sprint(i, "a"), -1), positive(fmt.Sprint(i, "b"), -1))
	}
	if e.Store.RunsApart("positive") {
		t.Error("a kind that is refused runs by itself")
	}
}

// late adds two programs whose COMMIT waits while the test locks the table
// gate. Then "late" commits, and "refused" violates a constraint.
func late(add func(string, task.Program)) {
	add("late", pgtest.Statements(`INSERT INTO late VALUES (1)`))
	add("refused", pgtest.Statements(`INSERT INTO late VALUES (-1)`))
}
