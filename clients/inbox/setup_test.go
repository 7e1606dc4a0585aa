// Package inbox_test tests inbox.sql on a real PostgreSQL.
package inbox_test

import (
	"context"
	_ "embed"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/test/harness/stacktest"
)

//go:embed inbox.sql
var inboxSQL string

var isolationLevels = []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead, pgx.Serializable}

const serializationFailure = "40001"

func TestMain(m *testing.M) { stacktest.With(m).Run() }

// session is a connection whose methods fail the test on an error.
type session struct {
	t    *testing.T
	url  string
	conn *pgx.Conn
}

// setup returns a session of a new database that has only the inbox.
func setup(t *testing.T) *session {
	t.Helper()

	s := connect(t, stacktest.NewDatabase(t))
	s.exec(inboxSQL)
	return s
}

func connect(t *testing.T, url string) *session {
	t.Helper()

	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return &session{t: t, url: url, conn: conn}
}

// begin starts a transaction in a new session, and takes its snapshot.
func (s *session) begin(level pgx.TxIsoLevel) *session {
	s.t.Helper()

	other := connect(s.t, s.url)
	other.exec("BEGIN ISOLATION LEVEL " + string(level) + "; SELECT")
	return other
}

func (s *session) exec(sql string, args ...any) {
	s.t.Helper()
	if _, err := s.conn.Exec(s.t.Context(), sql, args...); err != nil {
		s.t.Fatalf("%.60s: %v", sql, err)
	}
}

// count counts the rows of "SELECT FROM " + from.
func (s *session) count(from string, args ...any) (n int) {
	s.t.Helper()
	if err := s.conn.QueryRow(s.t.Context(), "SELECT count(*) FROM "+from, args...).Scan(&n); err != nil {
		s.t.Fatalf("%s: %v", from, err)
	}
	return n
}

func (s *session) firstTime(group, topic, id any) (first bool, err error) {
	err = s.conn.QueryRow(s.t.Context(), "SELECT txsvc_inbox.first_time($1, $2, $3)", group, topic, id).Scan(&first)
	return first, err
}

// isNew calls is_new for a message of the usual group and topic.
func (s *session) isNew(id, digest string) bool {
	s.t.Helper()
	return s.count("txsvc_inbox.is_new('billing', 'orders', $1, $2) AS answer WHERE answer", id, digest) == 1
}

// wantFirstTime checks the result for a message of the usual group and topic.
func (s *session) wantFirstTime(id string, want bool) {
	s.t.Helper()
	if got, err := s.firstTime("billing", "orders", id); err != nil || got != want {
		s.t.Fatalf("%s: got %t and %v, want %t", id, got, err, want)
	}
}

func sqlState(err error) string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	return ""
}
