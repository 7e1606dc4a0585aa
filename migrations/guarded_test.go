package migrations_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
)

// gateSchema is the migration that adds the gate, before the guarded one.
const gateSchema = 145

// firstScheduleSchema is that of the first release with txsvc.schedule.
const firstScheduleSchema = 116

// newShop returns a database with an old schema, the topics plain and ordered, and a
// table in which publishers record their commits.
func newShop(t *testing.T, schema int64) site {
	t.Helper()
	s := newSite(t)
	s.grant()
	s.upLikeRelease("owner", schema)

	execSQL(t, s.url, s.expand(`SELECT txsvc.grant_publish(btrim('{publisher}', '"'));
		INSERT INTO txsvc.topics (name, ordered, selector, line_seed)
			VALUES ('plain', false, 'hash', 1), ('ordered', true, 'hash', 2);
		CREATE TABLE public.commits (n bigint GENERATED ALWAYS AS IDENTITY, message text);
		GRANT INSERT ON public.commits TO {publisher};
		GRANT SELECT ON txsvc.current TO {publisher}`))

	return s
}

// upInBackground migrates as the owner, which cannot see what other sessions do.
func (s site) upInBackground() (notices <-chan string, done <-chan error) {
	told := make(chan string, 1000)
	result := make(chan error, 1)
	go func() {
		result <- migrations.UpTelling(s.t.Context(), s.as("owner"), func(what string) { told <- what }, migrations.Core)
	}()

	return told, result
}

// hold takes an advisory lock until release is called.
func (s site) hold(lock int) (release func()) {
	s.t.Helper()
	conn := connect(s.t, s.url)
	if _, err := conn.Exec(s.t.Context(), `SELECT pg_advisory_lock($1)`, lock); err != nil {
		s.t.Fatal(err)
	}

	return func() { _ = conn.Close(s.t.Context()) }
}

// haltAfter halts a migration after a command, until release is called.
func (s site) haltAfter(command string) (release func()) {
	s.t.Helper()
	execSQL(s.t, s.url, `CREATE FUNCTION public.halt() RETURNS event_trigger LANGUAGE plpgsql SET lock_timeout = 0
			AS 'BEGIN PERFORM pg_advisory_xact_lock(1); END';
		CREATE EVENT TRIGGER halt ON ddl_command_end WHEN TAG IN ('`+command+`') EXECUTE FUNCTION public.halt()`)

	return s.hold(1)
}

// awaitBlocked waits until a number of sessions wait for locks of one type.
func (s site) awaitBlocked(lockType string, sessions int) {
	s.t.Helper()
	s.await(fmt.Sprintf(`SELECT count(*) = %d FROM pg_stat_activity
		WHERE datname = current_database() AND wait_event = '%s'`, sessions, lockType))
}

// await waits until a query returns true.
func (s site) await(query string) {
	s.t.Helper()
	conn := connect(s.t, s.url)
	defer conn.Close(s.t.Context())

	await.True(s.t, waitTimeout, query, func() (ok bool) {
		return conn.QueryRow(s.t.Context(), query).Scan(&ok) == nil && ok
	})
}

// calls has a statement for each function of publishers. Each returns true.
var calls = []string{
	`SELECT txsvc.publish('ordered', $1, 'x', id => $1) = $1`,
	`SELECT txsvc.schedule('plain', 'k', 'x', now() + interval '1 hour', id => 'later-' || $1) IS NOT NULL`,
	`SELECT txsvc.cancel('timer') AND $1::text IS NOT NULL`,
}

// caller is a session that has prepared and cached one of the calls.
type caller struct {
	t    *testing.T
	conn *pgx.Conn
	call string
	made int
}

func (s site) newCallers() (callers []*caller) {
	s.t.Helper()
	execSQL(s.t, s.as("publisher"),
		`SELECT txsvc.schedule('plain', 'k', 'x', now() + interval '1 hour', id => 'timer')`)

	for _, call := range calls {
		c := &caller{t: s.t, conn: connect(s.t, s.as("publisher")), call: call}
		for range 8 { // PostgreSQL keeps a plan from the sixth call on
			if err := c.run(); err != nil {
				s.t.Fatal(err)
			}
		}
		callers = append(callers, c)
	}

	return callers
}

func (c *caller) run() error {
	c.made++

	var ok bool
	err := c.conn.QueryRow(c.t.Context(), c.call, fmt.Sprint(c.conn.PgConn().PID(), "-", c.made)).Scan(&ok)
	if err != nil || !ok {
		return fmt.Errorf("%s: got %t (%v), want true", c.call, ok, err)
	}
	return nil
}

func (c *caller) exec(sql string) {
	c.t.Helper()
	if _, err := c.conn.Exec(c.t.Context(), sql); err != nil {
		c.t.Fatal(err)
	}
}

// A transaction that began before the gate was added can still run a body without
// the gate. Up waits for it, and stops nobody meanwhile.
func TestUpWaitsForTransactionsWithoutTheGate(t *testing.T) {
	t.Parallel()
	s := newShop(t, gateSchema-1)

	callers := s.newCallers()
	for _, c := range callers {
		c.exec(`BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1`)
	}
	s.upLikeRelease("owner", gateSchema)

	notices, done := s.upInBackground()
	want := fmt.Sprintf("session %d, role publisher", callers[0].conn.PgConn().PID())
	for got := ""; !strings.Contains(got, want); {
		select {
		case got = <-notices:
		case err := <-done:
			t.Fatalf("Up has ended (%v) before the open transactions; the next call gives %v", err, callers[0].run())
		}
	}

	execSQL(t, s.as("publisher"), `SET lock_timeout = 1; SELECT txsvc.publish('plain', 'k', 'x', id => 'meanwhile')`)
	for _, c := range callers {
		if err := c.run(); err != nil {
			t.Error(err)
		}
		c.exec(`COMMIT`)
	}

	if err := receive(t, done, "end of the migration"); err != nil {
		t.Error(err)
	}
}

// Calls that begin during the guarded migration wait for it, and then use the new
// names, even if that takes longer than their lock_timeout. So do transactions
// that begin during it, and call after the upgrade.
func TestCallsCrossTheGate(t *testing.T) {
	t.Parallel()
	s := newShop(t, gateSchema)
	waiting, late := s.newCallers(), s.newCallers()

	release := s.haltAfter("DROP FUNCTION")
	_, done := s.upInBackground()
	s.awaitBlocked("advisory", 1)

	var running errgroup.Group
	for _, c := range waiting {
		c.exec(`BEGIN; SET LOCAL lock_timeout = '1s'`)
		running.Go(c.run)
	}
	for _, c := range late {
		c.exec(`BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1`)
	}
	s.await(fmt.Sprintf(`SELECT count(*) = %d FROM pg_locks JOIN pg_stat_activity USING (pid)
		WHERE datname = current_database() AND locktype = 'relation'
			AND waitstart < clock_timestamp() - interval '1.1 s'`, len(waiting)))

	release()
	if err := running.Wait(); err != nil {
		t.Errorf("a waiting call: %v", err)
	}
	for _, c := range waiting {
		c.exec(`DO $$ BEGIN ASSERT current_setting('lock_timeout') = '1s'; END $$; COMMIT`)
	}

	for _, c := range late {
		if err := c.run(); err != nil {
			t.Errorf("a late call: %v", err)
		}
		c.exec(`COMMIT`)
	}
	if err := receive(t, done, "end of the migration"); err != nil {
		t.Error(err)
	}
}

// Transactions that read a view and then publish wait at the gate before they hold a
// table, so the first attempt of the guarded migration gets all its locks.
func TestReadersWaitAtTheGate(t *testing.T) {
	t.Parallel()
	for _, view := range []string{"txsvc.current", "txsvc.unsent"} {
		t.Run(view, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, gateSchema)

			read := `SELECT count(*) = 0 FROM ` + view + ` WHERE id = $1`
			fresh := &caller{t: t, conn: connect(t, s.as("owner")), call: read}
			cached := &caller{t: t, conn: connect(t, s.as("owner")), call: read}
			for range 8 {
				if err := cached.run(); err != nil {
					t.Fatal(err)
				}
			}

			release := s.haltAfter("ALTER SEQUENCE") // the first change behind the gate
			_, done := s.upInBackground()
			s.awaitBlocked("advisory", 1)

			var running errgroup.Group
			for _, c := range []*caller{fresh, cached} {
				c.exec(`BEGIN`)
				running.Go(func() error {
					if err := c.run(); err != nil {
						return err
					}
					_, err := c.conn.Exec(t.Context(), `SELECT txsvc.publish('plain', 'k', 'x'::bytea); COMMIT`)
					return err
				})
			}
			s.awaitBlocked("relation", 2)

			var held []string
			err := connect(t, s.url).QueryRow(t.Context(), `SELECT array_agg(DISTINCT relname::text)
				FROM pg_locks JOIN pg_class c ON c.oid = relation
				WHERE pid IN ($1, $2) AND granted AND relkind = 'r' AND relnamespace = 'txsvc'::regnamespace`,
				fresh.conn.PgConn().PID(), cached.conn.PgConn().PID()).Scan(&held)
			if err != nil || len(held) > 0 {
				t.Errorf("got the held tables %v (%v), want none", held, err)
			}

			release()
			if err := running.Wait(); err != nil {
				t.Errorf("a reader: %v", err)
			}
			if err := receive(t, done, "end of the migration"); err != nil {
				t.Error(err)
			}
		})
	}
}

// Long transactions that publish and overlap leave no moment for the guarded
// migration. Up fails none of them, and names the way out.
func TestUpNamesOverlappingPublishers(t *testing.T) {
	t.Parallel()
	s := newShop(t, gateSchema)

	const begin = `BEGIN; SELECT txsvc.publish('plain', 'k', 'x'::bytea)`
	open := &caller{t: t, conn: connect(t, s.as("publisher"))}
	next := &caller{t: t, conn: connect(t, s.as("publisher"))}
	open.exec(begin)

	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	err := migrations.UpTelling(ctx, s.as("owner"), func(what string) {
		switch {
		case strings.HasPrefix(what, "waiting for open transactions"):
			next.exec(begin)
			open.exec(`COMMIT`)
			open, next = next, open
		case strings.HasPrefix(what, "waiting for a lock"):
			giveUp()
		}
	}, migrations.Core)
	if want := "pause the programs"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q in it", err, want)
	}

	open.exec(`COMMIT`)
	up(t, s.as("owner"), migrations.Core)
}

// The manual's query for waiting messages joins two views that migration 149
// replaces. It must not end in a deadlock.
func TestQueryCrossesChangeOfViews(t *testing.T) {
	t.Parallel()
	s := newShop(t, gateSchema)
	s.upLikeRelease("owner", 148)
	conn := connect(t, s.as("owner"))

	release := s.haltAfter("CREATE VIEW")
	notices, done := s.upInBackground()
	s.awaitBlocked("advisory", 1)

	var running errgroup.Group
	running.Go(func() error {
		_, err := conn.Exec(t.Context(), `SELECT FROM txsvc.unsent u LEFT JOIN txsvc.current c ON c.id = u.id`)
		return err
	})
	s.awaitBlocked("relation", 1)

	release()
	if err := running.Wait(); err != nil {
		t.Errorf("the query: %v", err)
	}
	if err := receive(t, done, "end of the migration"); err != nil {
		t.Error(err)
	}
	if len(notices) > 0 {
		t.Errorf("got the notice %q, want none", <-notices)
	}
}

// A statement publishes one row before migration 108 changes the language of
// txsvc.publish, and one row after it.
func TestStatementCrossesLanguageChange(t *testing.T) {
	t.Parallel()
	s := newShop(t, 101)
	releaseMigration := s.haltAfter("CREATE DOMAIN")
	releaseStatement := s.hold(2)

	_, done := s.upInBackground()
	s.awaitBlocked("advisory", 1)

	conn := connect(t, s.as("publisher"))
	var running errgroup.Group
	running.Go(func() error {
		// The search for an unknown table makes the session read the changes of the catalog.
		_, err := conn.Exec(t.Context(), `SELECT txsvc.publish('ordered', n::text, 'x'), pg_advisory_xact_lock(2),
			to_regclass('unknown' || n) FROM generate_series(1, 2) AS n`)
		return err
	})
	s.awaitBlocked("advisory", 2)

	releaseMigration()
	s.await(`SELECT max(version_id) >= 108 FROM txsvc.migrations_core`)
	releaseStatement()

	if err := running.Wait(); err != nil {
		t.Error(err)
	}
	if err := receive(t, done, "end of the migration"); err != nil {
		t.Fatal(err)
	}

	execSQL(t, s.as("publisher"), `SELECT txsvc.publish('plain', 'k', 'x'::bytea)`)
	execSQL(t, s.url, `DO $$ BEGIN ASSERT NOT EXISTS (SELECT FROM pg_proc WHERE proname = 'old_publish'
		OR proname = 'publish' AND has_function_privilege('public', oid, 'EXECUTE')); END $$`)
}

// Applications publish throughout an upgrade from each release that lets them. This
// test also guards all later migrations.
func TestPublishingThroughUpgrade(t *testing.T) {
	t.Parallel()
	for _, schema := range releasedSchemas[2:] {
		t.Run(fmt.Sprint(schema), func(t *testing.T) {
			t.Parallel()
			s := newShop(t, schema)
			publishThroughUpgrade(t, s, s.as("publisher"), schema)
		})
	}
}

// publishThroughUpgrade migrates while sessions of the URL publish. No transaction may
// fail, and the ordered messages must have the order of their commits.
func publishThroughUpgrade(t *testing.T, s site, url string, schema int64) {
	t.Helper()

	const inOrder = `INSERT INTO public.commits (message) SELECT txsvc.publish('ordered', 'k', 'x', id => $1)`
	transactions := [][]string{
		{`BEGIN`, inOrder},
		{`BEGIN ISOLATION LEVEL REPEATABLE READ`, `SELECT 1`, `SAVEPOINT s`, inOrder},
		{`BEGIN ISOLATION LEVEL REPEATABLE READ`, `SELECT pg_sleep(0.05)`, `SELECT txsvc.publish('plain', $1, 'x')`},
		// This session holds tables that the migration needs before it publishes.
		{`BEGIN`, `SELECT FROM txsvc.current WHERE id = $1`, `SELECT txsvc.publish('plain', $1, 'x')`},
		// More keys than a transaction holds by advisory locks.
		{`BEGIN`, `SELECT txsvc.publish('ordered', $1::text || n, 'x') FROM generate_series(1, 66) AS n`,
			`SELECT pg_sleep(0.1)`},
	}
	if schema >= firstScheduleSchema {
		transactions = append(transactions, []string{`BEGIN`,
			`SELECT txsvc.schedule('plain', 'k', 'x', now() + interval '1 hour', id => $1)`,
			`SELECT 1 / txsvc.cancel($1)::int`})
	}

	ctx, stop := context.WithCancel(t.Context())
	publishers, ctx := errgroup.WithContext(ctx)
	defer func() { // after a failure too, because the test's cleanup closes their connections
		stop()
		_ = publishers.Wait()
	}()

	commits := make([]atomic.Int64, len(transactions))
	for i, statements := range transactions {
		conn := connect(t, url)
		publishers.Go(func() error {
			for ctx.Err() == nil {
				id := fmt.Sprint(i, "-", commits[i].Load(), "-")
				for _, sql := range append(statements, `COMMIT`, `SELECT pg_sleep(0.02)`) {
					args := []any{id}[:min(1, strings.Count(sql, "$1"))]
					if _, err := conn.Exec(t.Context(), sql, args...); err != nil {
						_ = conn.Close(t.Context())
						return fmt.Errorf("%s: %w", sql, err)
					}
				}
				commits[i].Add(1)
			}
			return nil
		})
	}
	awaitCommits := func() {
		t.Helper()
		for i := range commits {
			from := commits[i].Load()
			await.True(t, waitTimeout, "commits", func() bool { return commits[i].Load() > from+1 || ctx.Err() != nil })
		}
	}

	awaitCommits()
	up(t, s.as("owner"), migrations.Core)
	awaitCommits()
	stop()
	if err := publishers.Wait(); err != nil {
		t.Fatal(err)
	}

	var inOrderCount, plainCount int64
	err := connect(t, s.url).QueryRow(t.Context(), `SELECT
			(SELECT count(*) FROM (
				SELECT seq > coalesce(lag(seq) OVER (ORDER BY n), 0) AS rises
				FROM public.commits JOIN txsvc.published ON id = message) AS m WHERE rises),
			(SELECT count(*) FROM txsvc.published WHERE topic = 'plain')`).Scan(&inOrderCount, &plainCount)
	if err != nil {
		t.Fatal(err)
	}
	if want := commits[0].Load() + commits[1].Load(); inOrderCount != want {
		t.Errorf("got %d messages in the order of their commits, want %d", inOrderCount, want)
	}
	if want := commits[2].Load() + commits[3].Load(); plainCount != want {
		t.Errorf("got %d unordered messages, want %d", plainCount, want)
	}
}
