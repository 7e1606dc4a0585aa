package rows_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// newWithParents returns a database with the transactions tx-1 to tx-20, which
// counts the calls of its functions. tx-3 has one further message, and tx-7 has two.
func newWithParents(t *testing.T) *pgtest.Env {
	t.Helper()
	e := pgtest.New(t)
	e.Exec(pgtest.SetDefault(`track_functions = pl`))
	e.Pool.Reset()
	e.Side.Reset()

	pendingRows(e, 1, 20)
	e.Exec(`SELECT txsvc.declare_topic('further')`)
	for _, parent := range []string{"tx-7", "tx-3", "tx-7"} {
		e.Exec(fmt.Sprintf(`SELECT set_config('txsvc.parent', '%[1]s', true);
			SELECT txsvc.publish('further', '%[1]s', 'x')`, parent))
	}

	return e
}

func assertFurther(t *testing.T, got *txn.Transaction) {
	t.Helper()

	if want := map[string]int{"tx-3": 1, "tx-7": 2}[got.ID]; len(got.Further) != want {
		t.Errorf("%s: got %d further messages, want %d", got.ID, len(got.Further), want)
	}
	for _, m := range got.Further {
		if m.ShardKey != got.ID {
			t.Errorf("%s: got a message of %s", got.ID, m.ShardKey)
		}
	}
}

const furtherCalls = `SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions WHERE funcname = 'further_of'`

// storedPlans returns how often the statements that contain a text have run with a
// stored plan.
func storedPlans(t *testing.T, e *pgtest.Env, text string) (sum int) {
	t.Helper()

	for _, conn := range append(e.Pool.AcquireAllIdle(t.Context()), e.Side.AcquireAllIdle(t.Context())...) {
		var n int
		err := conn.QueryRow(t.Context(), `SELECT coalesce(sum(generic_plans), 0)
			FROM pg_prepared_statements WHERE strpos(statement, $1) > 0`, text).Scan(&n)
		conn.Release()
		if err != nil {
			t.Error(err)
		}
		sum += n
	}

	return sum
}

// A list reads further messages only for the rows that have some, and with a stored plan.
func TestListReadsFurtherMessagesOfParentsOnly(t *testing.T) {
	t.Parallel()
	e := newWithParents(t)

	items, _ := pages(t, e.Store, txn.Filter{Kind: "orders"}, fixed(50))
	if len(items) != 20 {
		t.Fatalf("got %d items, want 20", len(items))
	}
	for _, item := range items {
		assertFurther(t, item)
	}

	if got := e.Statistic(furtherCalls); got != 2 {
		t.Errorf("got %d calls of txsvc.further_of, want 2", got)
	}
	if got := storedPlans(t, e, "txsvc.further_of"); got != 1 {
		t.Errorf("%d statements have called it with a stored plan, want 1", got)
	}
}

func TestLookupReadsFurtherMessagesOfParentsOnly(t *testing.T) {
	t.Parallel()
	e := newWithParents(t)

	for i := 1; i <= 20; i++ {
		assertFurther(t, e.Find(fmt.Sprint("tx-", i)))
	}

	if got := e.Statistic(furtherCalls); got != 2 {
		t.Errorf("got %d calls of txsvc.further_of, want 2", got)
	}
}

// Callers use different settings for the planner, and so may the database. None of
// them may make a session plan the function's query for each call.
func TestFurtherOfKeepsItsPlan(t *testing.T) {
	t.Parallel()
	e := newWithParents(t)

	config, err := pgx.ParseConfig(e.URL)
	if err != nil {
		t.Fatal(err)
	}
	plans := 0
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		if n.Message == "plan:" {
			plans++
		}
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	_, err = conn.Exec(t.Context(), `SET plan_cache_mode = force_custom_plan;
		SET debug_print_plan = on; SET client_min_messages = log;
		SELECT txsvc.further_of('tx-' || n) FROM generate_series(1, 20) AS n`)
	if err != nil || plans != 2 {
		t.Errorf("got %d plans (%v), want one for the statement and one for the function", plans, err)
	}
}

func TestPayloadHasStoredPlan(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	pendingRows(e, 1, 1)

	for id, want := range map[string]string{"tx-1": "{}", "missing": ""} {
		if got, err := e.Store.Payload(t.Context(), id); err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v; want %q", id, got, err, want)
		}
	}

	if got := storedPlans(t, e, "wanted.body"); got != 2 {
		t.Errorf("%d calls have used a stored plan, want 2", got)
	}
}

// A plan from the time when the tables were empty must not read all of their rows.
func TestLookupsAfterVacuumOfEmptyTables(t *testing.T) {
	t.Parallel()
	const lookups, others = 20, 2000

	e := pgtest.New(t)
	lookUp := func() {
		for range lookups {
			e.Find("tx-0")
			if _, err := e.Store.History(t.Context(), "tx-0"); err != nil {
				t.Fatal(err)
			}
			if _, err := e.Store.Payload(t.Context(), "tx-0"); err != nil {
				t.Fatal(err)
			}
		}
	}
	addPrepared := func(first, last int) {
		e.Exec(`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker, queue_id,
				selector, reason, uniq_key, commit_log_offset, queue_offset, body, created_at)
			SELECT 'tx-' || n, 'orders', 'prepared', 'none', 'k', 't', '', 'broker-a', 0,
				'', '', upper(md5(n::text)), 1, 1, '{}', now()
			FROM generate_series($1::int, $2::int) AS n`, first, last)
		e.Exec(`INSERT INTO txsvc.prepared (id, kind, due_at)
			SELECT 'tx-' || n, 'orders', now() FROM generate_series($1::int, $2::int) AS n`, first, last)
	}
	read := func(table string) int {
		return e.Statistic(fmt.Sprintf(`SELECT seq_tup_read + idx_tup_fetch
			FROM pg_stat_user_tables WHERE relid = 'txsvc.%s'::regclass`, table))
	}

	before := map[string]int{"transactions": 0, "prepared": 0, "history": 0, "published": 0}
	for table := range before {
		e.Exec(fmt.Sprintf(`ALTER TABLE txsvc.%s SET (autovacuum_enabled = off)`, table))
	}
	e.Exec(`SELECT txsvc.declare_topic('further')`)
	e.Exec(`VACUUM ANALYZE txsvc.transactions, txsvc.prepared, txsvc.history, txsvc.published`)
	addPrepared(0, 0)
	lookUp()

	addPrepared(1, others)
	e.Exec(`INSERT INTO txsvc.history (transaction_id, event) SELECT id, 'asked' FROM txsvc.prepared`)
	e.Exec(`SELECT txsvc.publish('further', 'k', 'x') FROM generate_series(1, $1::int)`, others)
	for table := range before {
		before[table] = read(table)
	}

	lookUp()
	for table, n := range before {
		if got := read(table) - n; got >= others {
			t.Errorf("%d lookups have read %d rows of %s, want fewer than the %d others", lookups, got, table, others)
		}
	}
}

func TestListTakesOneRoundTripForItsRows(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	pendingRows(e, 1, 20)
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'delivered', delivered_at = now(),
		lease_until = NULL, last_error = NULL`)

	proxy := pgtest.NewProxy(t)
	s := e.NewReplicaStore(pgtest.WithURL(proxy.Through))
	list := func() int {
		before := proxy.Requests()
		if items, _ := pages(t, s, txn.Filter{Kind: "orders"}, fixed(50)); len(items) != 20 {
			t.Fatalf("got %d items, want 20", len(items))
		}
		return proxy.Requests() - before
	}

	// A connection prepares its statements first, and may be tested after a pause.
	fewest := list()
	for range 20 {
		fewest = min(fewest, list())
	}
	if fewest != 1 {
		t.Errorf("got %d round trips, want 1", fewest)
	}
}
