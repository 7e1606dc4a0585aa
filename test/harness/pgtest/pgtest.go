// Package pgtest helps tests of the packages below internal/postgres and of
// localtx. Each test gets its own database and a store that combines these
// packages. There are also attempts, local transactions, and a proxy that
// breaks the network.
//
// A test package that uses it needs the TestMain that stacktest describes.
package pgtest

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/txsvc/txsvc/internal/localtx/residue"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/server/store"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/invariants"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// Patience is how long a test waits for an expected event before it fails.
const Patience = patient.Timeout

// Quick is a txn.Timing with leases so short that a test can wait for them to end.
var Quick = func() txn.Timing {
	t := patient.Timing()
	t.WriteTimeout = 50 * time.Millisecond
	t.ArrivalTimeout = 50 * time.Millisecond
	t.BrokerQueueTimeout = 50 * time.Millisecond
	t.Slack = 50 * time.Millisecond
	return t
}()

// Env is the database of one test, with a store.
type Env struct {
	T     testing.TB
	URL   string
	Store *Store
	Pool  *pgxpool.Pool // the pool of the store
	Side  *pgxpool.Pool // a pool for the test itself, which does not use a proxy
}

// Option changes the result of [New].
type Option func(*options)

type options struct {
	timing           txn.Timing
	programs         map[string]task.Program
	rewriteURL       func(url string) string
	ddl              string
	keptKinds        []string
	skipResidueCheck bool
}

// WithTiming replaces the store's times, which are those of patient.Timing.
func WithTiming(timing txn.Timing) Option { return func(o *options) { o.timing = timing } }

// WithProgram adds a kind whose local transaction is p.
func WithProgram(kind string, p task.Program) Option {
	return func(o *options) { o.programs[kind] = p }
}

// WithPrograms adds several kinds. The function all calls add once for each.
func WithPrograms(all func(add func(kind string, p task.Program))) Option {
	return func(o *options) { all(func(kind string, p task.Program) { o.programs[kind] = p }) }
}

// WithTables executes DDL before the store is opened.
func WithTables(ddl string) Option { return func(o *options) { o.ddl = ddl } }

// WithBodies names the kinds whose rows keep their bodies after the delivery.
func WithBodies(kinds ...string) Option { return func(o *options) { o.keptKinds = kinds } }

// WithoutResidueCheck gives the store a residue.Watcher that has not checked the
// functions in the database yet.
func WithoutResidueCheck() Option { return func(o *options) { o.skipResidueCheck = true } }

// WithURL changes the URL that the store uses, for example to that of a proxy.
func WithURL(rewriteURL func(string) string) Option {
	return func(o *options) { o.rewriteURL = rewriteURL }
}

func newOptions(opts []Option) options {
	o := options{
		timing:     patient.Timing(),
		programs:   map[string]task.Program{"orders": Orders{}},
		rewriteURL: func(url string) string { return url },
	}

	for _, opt := range opts {
		opt(&o)
	}
	return o
}

// New returns a migrated database with a store. The store knows the kind
// "orders" and the kinds of the options.
func New(t testing.TB, opts ...Option) *Env {
	t.Helper()
	return newMigrated(t, stacktest.NewMigrated(t), opts)
}

// NewAt is [New] for a database on another server, which it migrates.
func NewAt(t testing.TB, url string, opts ...Option) *Env {
	t.Helper()
	if err := migrations.Up(t.Context(), url, migrations.Core, migrations.Example); err != nil {
		t.Fatal(err)
	}
	return newMigrated(t, url, opts)
}

func newMigrated(t testing.TB, url string, opts []Option) *Env {
	t.Helper()

	invariants.CheckAfter(t, url)

	o := newOptions(opts)
	e := &Env{T: t, URL: url, Side: NewPool(t, url)}
	if o.ddl != "" {
		e.Exec(o.ddl)
	}

	e.Store = newStore(t, o.rewriteURL(url), o)
	e.Pool = e.Store.Pool().Pool
	return e
}

// Store is the store of one replica.
type Store struct {
	*store.Store

	prefix string // prefix of this process's UNIQ_KEYs; set by Tracking
}

// NewReplicaStore returns a second store on the same database, like that of another
// replica. It ignores options that change the database.
func (e *Env) NewReplicaStore(opts ...Option) *Store {
	e.T.Helper()
	o := newOptions(opts)
	return newStore(e.T, o.rewriteURL(e.URL), o)
}

func newStore(t testing.TB, url string, o options) *Store {
	t.Helper()

	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	db, err := postgres.Open(t.Context(), url, o.timing, log)
	if err != nil {
		t.Fatal(err)
	}

	bodies := txn.Bodies{KeptKinds: o.keptKinds}
	s := &Store{Store: store.New(db, residue.New(db, log), o.programs, bodies, time.Now().AddDate(-1, 0, 0), log)}
	if !o.skipResidueCheck {
		if err := s.Residue.Refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	t.Cleanup(s.Close)
	return s
}

// Close closes the store. The test's cleanup calls it, but a test may call it
// earlier.
func (s *Store) Close() {
	s.Store.Close()
	s.DB.Close()
}

// NewPool returns a pool for the test itself.
func NewPool(t testing.TB, url string) *pgxpool.Pool {
	t.Helper()

	db, err := postgres.Open(t.Context(), url, patient.Timing(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(db.Close)
	return db.Pool().Pool
}

// OpenConnections opens this number of connections in the store's pool.
func (e *Env) OpenConnections(n int) {
	e.T.Helper()
	for range n {
		conn, err := e.Pool.Acquire(e.T.Context())
		if err != nil {
			e.T.Fatal(err)
		}
		defer conn.Release()
	}
}

// Exec executes one statement with arguments, or several statements without
// arguments.
func (e *Env) Exec(sql string, args ...any) {
	e.T.Helper()

	if len(args) == 0 {
		args = []any{pgx.QueryExecModeSimpleProtocol} // allows several statements in one text
	}
	if _, err := e.Side.Exec(e.T.Context(), sql, args...); err != nil {
		e.T.Fatalf("%s: %v", sql, err)
	}
}

// Value returns the only value in the result of a query.
func Value[V any](e *Env, sql string, args ...any) V {
	e.T.Helper()
	var v V
	if err := e.Side.QueryRow(e.T.Context(), sql, args...).Scan(&v); err != nil {
		e.T.Fatalf("%s: %v", sql, err)
	}
	return v
}

// Statistic is [Value] for a query of PostgreSQL's statistics. All idle
// sessions report theirs first.
func (e *Env) Statistic(sql string) int {
	e.T.Helper()

	for _, conn := range append(e.Pool.AcquireAllIdle(e.T.Context()), e.Side.AcquireAllIdle(e.T.Context())...) {
		_, err := conn.Exec(e.T.Context(), `SELECT pg_stat_force_next_flush()`)
		conn.Release()
		if err != nil {
			e.T.Fatal(err)
		}
	}

	return Value[int](e, sql)
}

// Count returns the number of rows. from is the text after FROM.
func (e *Env) Count(from string, args ...any) int {
	e.T.Helper()
	return Value[int](e, "SELECT count(*) FROM "+from, args...)
}

// Find returns the transaction with the id.
func (e *Env) Find(id string) *txn.Transaction {
	e.T.Helper()
	t, err := e.Store.Find(e.T.Context(), id)
	if err != nil {
		e.T.Fatalf("finding %s: %v", id, err)
	}
	return t
}

// Decide answers a check-back about the attempt's half message.
func (e *Env) Decide(a *txn.Attempt) (txn.Resolution, *txn.Transaction) {
	e.T.Helper()
	resolution, t, err := e.Store.Decide(e.T.Context(), a.Message, a.Half)
	if err != nil {
		e.T.Fatalf("deciding %s: %v", a.Request.ID, err)
	}
	return resolution, t
}

// Fenced returns the UNIQ_KEYs of the half messages that the row with this id fences.
func (e *Env) Fenced(id string) []string {
	e.T.Helper()
	return Value[[]string](e, `SELECT coalesce(fenced, '{}') FROM txsvc.transactions WHERE id = $1`, id)
}

// Lock begins a transaction that keeps the locks of this statement until
// release is called.
func (e *Env) Lock(sql string, args ...any) (release func()) {
	e.T.Helper()

	tx, err := e.Side.Begin(e.T.Context())
	if err != nil {
		e.T.Fatal(err)
	}
	if _, err := tx.Exec(e.T.Context(), sql, args...); err != nil {
		e.T.Fatalf("%s: %v", sql, err)
	}

	release = func() { _ = tx.Rollback(context.Background()) }
	e.T.Cleanup(release)
	return release
}

// AwaitWaiters waits until n sessions of the database wait for a lock.
func (e *Env) AwaitWaiters(n int) {
	e.T.Helper()
	await.True(e.T, Patience, fmt.Sprintf("%d sessions that wait for a lock", n), func() bool {
		return e.Count(`pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`) >= n
	})
}

// RunInBackground runs the attempt. The channel gets its outcome.
func (e *Env) RunInBackground(a *txn.Attempt) <-chan txn.Outcome {
	done := make(chan txn.Outcome, 1)
	go func() { done <- e.Store.Run(context.Background(), a) }()
	return done
}

// Commit commits attempts one after the other.
func (e *Env) Commit(attempts ...*txn.Attempt) (outcomes []txn.Outcome) {
	e.T.Helper()

	for _, a := range attempts {
		o := e.Store.Run(e.T.Context(), a)
		WantKind(e.T, o, txn.OutcomeCommitted)
		outcomes = append(outcomes, o)
	}

	return outcomes
}

// CommitOrders commits new attempts of the kind "orders".
func (e *Env) CommitOrders(ids ...string) (attempts []*txn.Attempt) {
	e.T.Helper()

	for _, id := range ids {
		attempts = append(attempts, Attempt("orders", id, Order))
	}

	e.Commit(attempts...)
	return attempts
}

// StartMarking writes the store's delivered marks until the test ends or calls stop.
func (e *Env) StartMarking() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { e.Store.Marks.Write(ctx) })

	stop = func() {
		cancel()
		wg.Wait()
	}
	e.T.Cleanup(stop)
	return stop
}

// SetDefault returns SQL that changes a default of the database, such as
// "timezone = 'UTC'", for the sessions that begin later.
func SetDefault(setting string) string {
	return `DO $do$ BEGIN EXECUTE 'ALTER DATABASE ' || current_database() || $set$ SET ` + setting + `$set$; END $do$;`
}
