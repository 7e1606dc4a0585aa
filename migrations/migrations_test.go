package migrations_test

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"go.uber.org/goleak"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(stacktest.With(m)) }

func TestUpStatusDown(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	both := []migrations.Set{migrations.Core, migrations.Example}

	if got := applied(t, url, both...); got != "core: none, example: none" {
		t.Errorf("status of an empty database: got %s", got)
	}
	if tables(t, url) != "" {
		t.Errorf("asking for the status made tables: %s", tables(t, url))
	}

	for range 2 {
		up(t, url, both...)
		if got := applied(t, url, both...); got != "core: all, example: all" {
			t.Errorf("status after up: got %s", got)
		}
	}
	for _, want := range []string{"public.order_items", "public.orders", "public.payments", "txsvc.transactions"} {
		if got := tables(t, url); !strings.Contains(got, want) {
			t.Errorf("tables after up: got %s, want %s among them", got, want)
		}
	}

	down(t, url, migrations.Example)
	if got := applied(t, url, both...); got != "core: all, example: none" {
		t.Errorf("status after down: got %s", got)
	}

	err := migrations.Down(t.Context(), url, func(string) {}, migrations.Example)
	if err == nil || !strings.Contains(err.Error(), "no example migration is applied") {
		t.Errorf("down with nothing left: got %v", err)
	}

	for err = nil; err == nil; {
		err = migrations.Down(t.Context(), url, func(string) {}, migrations.Core)
	}
	if !strings.Contains(err.Error(), "cannot be undone: to go back, restore the database") {
		t.Errorf("the last step down: got %v, want a refusal", err)
	}

	up(t, url, both...)
	if got := applied(t, url, both...); got != "core: all, example: all" {
		t.Errorf("status after up again: got %s", got)
	}
}

// Down stops at a migration without a Down section, so nobody could run an earlier one.
func TestDownSectionsAreReachable(t *testing.T) {
	t.Parallel()
	paths, err := fs.Glob(migrations.Files(), "core/*.sql")
	if err != nil {
		t.Fatal(err)
	}

	final := ""
	for _, path := range slices.Backward(paths) {
		text, err := migrations.Files().ReadFile(path)
		switch hasDown := strings.Contains(string(text), "-- +goose Down"); {
		case err != nil:
			t.Fatal(err)
		case !hasDown && final == "":
			final = path
		case hasDown && final != "":
			t.Errorf("%s cannot be undone, so delete the Down section of %s", final, path)
		}
	}
}

func TestUpInParallel(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)

	var g errgroup.Group
	for range 8 {
		g.Go(func() error { return migrations.Up(t.Context(), url, migrations.Core, migrations.Example) })
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}

	if got := applied(t, url, migrations.Core, migrations.Example); got != "core: all, example: all" {
		t.Errorf("got %s", got)
	}
}

// Up stops waiting for the migration lock when its context ends, and gets the
// lock when the holder disconnects.
func TestUpWaitsForTheLock(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	holder := connect(t, url)
	if _, err := holder.Exec(t.Context(), `SELECT pg_advisory_lock(7819001)`); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	waiting := make(chan error, 1)
	notices := make(chan string, 1)
	go func() {
		waiting <- migrations.UpTelling(ctx, url, func(what string) { notices <- what }, migrations.Core)
	}()
	if got := <-notices; !strings.Contains(got, "other migrations") {
		t.Errorf("got %q, want that it waits for other migrations", got)
	}

	cancel()
	if err := <-waiting; err == nil {
		t.Error("Up returned without the lock")
	}
	if got := tables(t, url); got != "" {
		t.Errorf("Up made tables without the lock: %s", got)
	}

	if err := holder.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	up(t, url, migrations.Core)
}

func TestURL(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	up(t, url+"&pool_max_conns=7", migrations.Core)

	err := migrations.Up(t.Context(), "postgres://someone:secret@host:port/", migrations.Core)
	if err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("got %v, want an error without the password", err)
	}
}

func up(t *testing.T, url string, sets ...migrations.Set) {
	t.Helper()
	if err := migrations.Up(t.Context(), url, sets...); err != nil {
		t.Fatal(err)
	}
}

func down(t *testing.T, url string, set migrations.Set) {
	t.Helper()
	if err := migrations.Down(t.Context(), url, func(string) {}, set); err != nil {
		t.Fatal(err)
	}
}

// applied says for each set whether all, none or some of its migrations are applied.
func applied(t *testing.T, url string, sets ...migrations.Set) string {
	t.Helper()

	var words []string
	for _, set := range sets {
		list, err := migrations.List(t.Context(), url, set)
		if err != nil {
			t.Fatal(err)
		}

		count := 0
		for _, status := range list {
			if status.Applied {
				count++
			}
		}

		word := map[int]string{0: "none", len(list): "all"}[count]
		if word == "" {
			word = fmt.Sprintf("%d of %d", count, len(list))
		}
		words = append(words, string(set)+": "+word)
	}

	return strings.Join(words, ", ")
}

func connect(t *testing.T, url string) *pgx.Conn {
	t.Helper()

	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })

	return conn
}

func tables(t *testing.T, url string) string {
	t.Helper()
	conn := connect(t, url)
	defer conn.Close(t.Context())

	const query = `SELECT coalesce(string_agg(schemaname || '.' || tablename, ' ' ORDER BY schemaname, tablename), '')
		FROM (SELECT schemaname, tablename FROM pg_tables WHERE schemaname IN ('public', 'txsvc'))`

	var names string
	if err := conn.QueryRow(t.Context(), query).Scan(&names); err != nil {
		t.Fatal(err)
	}

	return names
}
