package stacktest

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/invariants"
)

// NewDatabase creates a database for one test, and returns its URL. When the
// test ends, its rows are checked by package invariants. Then the database is
// dropped, and its connections are closed.
func NewDatabase(tb testing.TB) string {
	tb.Helper()
	// Copying a database fails if it has connections, and nobody can connect to
	// template0.
	return newDatabase(tb, "template0")
}

// NewDatabaseLike is [NewDatabase] with options for CREATE DATABASE, such as an
// encoding, and with settings for the user's sessions in the database.
func NewDatabaseLike(tb testing.TB, options string, settings ...string) string {
	tb.Helper()
	return newDatabase(tb, "template0 "+options, settings...)
}

// migrated is the database that NewMigrated copies; name is empty before the
// first use. settings are the session defaults that the migrations set for the
// user. They are kept here because CREATE DATABASE does not copy them.
var migrated struct {
	sync.Mutex
	name, stackURL string
	settings       []string
}

// NewMigrated is [NewDatabase] with the tables of the service and of its
// example. It copies a migrated database, which takes a quarter of the time of
// the migrations.
func NewMigrated(tb testing.TB) string {
	tb.Helper()
	server := serverURL(tb)

	migrated.Lock()
	defer migrated.Unlock()

	if migrated.name == "" {
		name := newName("template_")
		exec(tb, tb.Context(), server, "create database "+name+" template template0")
		if err := migrations.Up(tb.Context(), urlOfDatabase(tb, name), migrations.Core,
			migrations.Example); err != nil {
			exec(tb, tb.Context(), server, "drop database "+name+" with (force)")
			tb.Fatal(err)
		}

		migrated.settings = settingsIn(tb, name)
		migrated.name = name
		migrated.stackURL = server
	}

	return newDatabase(tb, migrated.name+" strategy file_copy", migrated.settings...)
}

// settingsIn returns the settings with which the user's sessions in a database begin.
func settingsIn(tb testing.TB, database string) (settings []string) {
	tb.Helper()

	conn, err := pgx.Connect(tb.Context(), serverURL(tb))
	if err != nil {
		tb.Fatal(err)
	}
	defer conn.Close(tb.Context())

	const query = `SELECT array_agg(setting)
		FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(setconfig) setting
		WHERE datname = $1 AND setrole = current_user::regrole`
	if err := conn.QueryRow(tb.Context(), query, database).Scan(&settings); err != nil {
		tb.Fatalf("reading the settings of %s: %v", database, err)
	}

	return settings
}

// dropMigrated drops the database that [NewMigrated] copies, because the stack
// may outlive the test binary.
func dropMigrated() {
	if migrated.name == "" {
		return
	}

	err := execute(context.Background(), migrated.stackURL, "drop database "+migrated.name+" with (force)")
	if err != nil {
		fmt.Fprintln(os.Stderr, "stacktest:", err)
	}
}

func newName(prefix string) string { return prefix + strings.ReplaceAll(uuid.New().String(), "-", "") }

func newDatabase(tb testing.TB, template string, settings ...string) string {
	tb.Helper()

	server := serverURL(tb)
	name := newName("test_")
	execAsAdmin(tb, server, "create database "+name+" template "+template)
	tb.Cleanup(func() { execAsAdmin(tb, server, "drop database "+name+" with (force)") })

	for _, setting := range settings {
		execAsAdmin(tb, server, "alter role current_user in database "+name+" set "+setting)
	}

	databaseURL := urlOfDatabase(tb, name)
	invariants.CheckAfter(tb, databaseURL)

	return databaseURL
}

func urlOfDatabase(tb testing.TB, name string) string {
	tb.Helper()

	u, err := url.Parse(serverURL(tb))
	if err != nil {
		tb.Fatalf("parsing the stack's database URL: %v", err)
	}

	u.Path = "/" + name
	return u.String()
}

func exec(tb testing.TB, ctx context.Context, url, sql string) {
	tb.Helper()
	if err := execute(ctx, url, sql); err != nil {
		tb.Fatal(err)
	}
}

func execute(ctx context.Context, url, sql string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return fmt.Errorf("connecting for %q: %w", sql, err)
	}
	defer conn.Close(ctx)

	if _, err := conn.Exec(ctx, sql); err != nil {
		return fmt.Errorf("%s: %w", sql, err)
	}

	return nil
}
