package migrations_test

import (
	"context"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// waitTimeout is the longest wait for an expected event.
const waitTimeout = 60 * time.Second

// An open transaction that has read the table delays a migration. Writers keep
// working meanwhile, and the migration finishes after the reader.
func TestUpBesideAReader(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	upToFirst(t, url)

	reader := connect(t, url)
	exec := func(sql string) {
		t.Helper()
		if _, err := reader.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	exec(`BEGIN ISOLATION LEVEL REPEATABLE READ`)
	exec(`SELECT count(*) FROM txsvc.transactions`)
	written, stop := startWriters(t, url)

	notices := make(chan string, 100)
	done := make(chan error, 1)
	go func() {
		done <- migrations.UpTelling(t.Context(), url, func(what string) { notices <- what }, migrations.Core)
	}()

	want := fmt.Sprintf("session %d, idle in transaction, its transaction is open for ", reader.PgConn().PID())
	for range 2 {
		if got := receive(t, notices, "attempt that gets no lock"); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q in it", got, want)
		}

		from := written.Load()
		await.True(t, waitTimeout, "write while the migration waits", func() bool { return written.Load() > from+20 })
	}

	exec(`COMMIT`)
	if err := receive(t, done, "end of the migration"); err != nil {
		t.Error(err)
	}
	if err := stop(); err != nil {
		t.Errorf("a writer failed: %v", err)
	}
	if got := applied(t, url, migrations.Core); got != "core: all" {
		t.Errorf("got %s", got)
	}
}

// A migration that gets no lock gives up and names the holders, the oldest
// first. It succeeds when it is run again.
func TestUpGivesUp(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	upToFirst(t, url)

	exec := func(conn *pgx.Conn, statements ...string) {
		t.Helper()
		for _, sql := range statements {
			if _, err := conn.Exec(t.Context(), sql); err != nil {
				t.Fatal(err)
			}
		}
	}

	exec(connect(t, url),
		`CREATE INDEX transactions_due ON txsvc.transactions (kind)`, // as if an earlier attempt had failed halfway
		`UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'txsvc.transactions_due'::regclass`)

	readers := make([]*pgx.Conn, 5)
	for i := range readers {
		readers[i] = connect(t, url)
	}
	var oldest []string // by the age of the transaction, which on purpose is not the order of connecting
	for _, i := range []int{2, 0, 4, 1, 3} {
		exec(readers[i], `BEGIN`, `SELECT count(*) FROM txsvc.transactions`)
		oldest = append(oldest, fmt.Sprintf("session %d, idle in transaction, its transaction is open for ",
			readers[i].PgConn().PID()))
	}

	ctx, cancel := context.WithCancel(t.Context())
	notify := func(string) { cancel() }
	err := migrations.UpTelling(ctx, url, notify, migrations.Core)
	if err == nil || strings.Contains(err.Error(), "count(*)") {
		t.Errorf("got %v, want an error without the statement", err)
	}

	seconds := regexp.MustCompile(` \d+ s\b`)
	_, holders, _ := strings.Cut(seconds.ReplaceAllString(fmt.Sprint(err), " "), "it is held by ")
	if want := strings.Join(oldest[:3], "; "); holders != want {
		t.Errorf("got %q, want the oldest three, %q", holders, want)
	}

	for _, reader := range readers {
		if err := reader.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	up(t, url, migrations.Core)

	var definition string
	err = connect(t, url).QueryRow(t.Context(), `SELECT string_agg(pg_get_indexdef(indexrelid) || ' ' || indisvalid, '')
		FROM pg_index WHERE indexrelid = 'txsvc.transactions_due'::regclass`).Scan(&definition)
	isRebuilt := strings.Contains(definition, "(ordered, outbox, lease_until)")
	isValid := strings.HasSuffix(definition, "true")
	if err != nil || !isRebuilt || !isValid {
		t.Errorf("got %s (%v), want the index that the migration makes", definition, err)
	}
}

// Migrations create and drop indexes of existing tables only CONCURRENTLY.
// Migrations without a transaction restore lock_timeout at their end.
func TestMigrationsAreMadeBesideWriters(t *testing.T) {
	t.Parallel()
	index := regexp.MustCompile(`(?i)\b(?:CREATE (?:UNIQUE )?|DROP |RE)INDEX (CONCURRENTLY)?` +
		`[^;]*?(?: ON |IF EXISTS |; *$)(?:ONLY )?([\w.]+)`)
	table := regexp.MustCompile(`(?i)\bCREATE TABLE (?:IF NOT EXISTS )?([\w.]+)`)

	err := fs.WalkDir(migrations.Files(), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := migrations.Files().ReadFile(path)
		if err != nil {
			return err
		}

		fresh := make(map[string]bool)
		for _, m := range table.FindAllStringSubmatch(string(text), -1) {
			fresh[m[1]] = true
		}
		for _, m := range index.FindAllStringSubmatch(string(text), -1) {
			if m[1] == "" && !fresh[m[2]] {
				t.Errorf("%s: %q makes all who write to the table wait: it needs CONCURRENTLY", path, m[0])
			}
		}

		for direction := range strings.SplitSeq(string(text), "-- +goose Down") {
			if strings.Count(direction, "\nSET lock_timeout") != strings.Count(direction, "\nRESET lock_timeout") {
				t.Errorf("%s: SET lock_timeout without RESET: the next statement would keep others waiting", path)
			}
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// upToFirst applies the first migration, and waits until its session has given up
// the migration lock. Otherwise the next migration's first notice could be about
// that lock.
func upToFirst(t *testing.T, url string) {
	t.Helper()
	if err := migrations.UpTo(t.Context(), url, migrations.Core, 1); err != nil {
		t.Fatal(err)
	}

	execSQL(t, url, `SELECT pg_advisory_xact_lock(7819001)`)
}

// startWriters writes rows that fit version 1 of the schema, from four
// sessions, until stop is called.
func startWriters(t *testing.T, url string) (written *atomic.Int64, stop func() error) {
	t.Helper()
	written = new(atomic.Int64)
	ctx, cancel := context.WithCancel(t.Context())

	var writers errgroup.Group
	for w := range 4 {
		conn := connect(t, url)
		writers.Go(func() error {
			for n := 0; ctx.Err() == nil; n++ {
				_, err := conn.Exec(context.WithoutCancel(ctx),
					`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag,
					broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset, created_at,
					decided_at, lease_until)
					VALUES ($1, 'k', 'committed', 'pending', 's', 't', '', 'b', 0, 'hash', '', $1, 0, 0, now(), now(), now())`,
					fmt.Sprintf("%d-%d", w, n))
				if err != nil {
					return err
				}
				written.Add(1)
			}
			return nil
		})
	}
	t.Cleanup(cancel)

	stop = func() error {
		cancel()
		return writers.Wait()
	}
	return written, stop
}

func receive[T any](t *testing.T, from <-chan T, what string) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(waitTimeout):
		t.Fatalf("no %s within %s", what, waitTimeout)
		panic("not reached")
	}
}
