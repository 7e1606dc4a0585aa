package inbox_test

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestOnceForEachGroupTopicAndID(t *testing.T) {
	t.Parallel()
	s := setup(t)

	messages := [][3]string{
		{"billing", "orders", "A1"},
		{"shipping", "orders", "A1"},
		{"billing", "invoices", "A1"},
		{"billing", "orders", "A2"},
		{"billing", "orders", "a1"},
		{"billingo", "rders", "A1"},
	}
	for _, want := range []bool{true, false} {
		for _, m := range messages {
			if got, err := s.firstTime(m[0], m[1], m[2]); err != nil || got != want {
				t.Errorf("%v: got %t and %v, want %t", m, got, err, want)
			}
		}
	}
}

// Each row of the table is a list of calls for one id. An empty digest stands for
// a call of first_time.
func TestMessagesThatShareAnID(t *testing.T) {
	t.Parallel()
	s := setup(t)

	for id, tt := range map[string]struct {
		digests []string
		want    []bool
	}{
		"different messages":      {[]string{"a", "b", "a", "b", "c"}, []bool{true, true, false, false, true}},
		"stored without a digest": {[]string{"", "a", "a", "b"}, []bool{true, false, false, true}},
		"asked without a digest":  {[]string{"a", "", "b"}, []bool{true, false, true}},
	} {
		var got []bool
		for _, digest := range tt.digests {
			got = append(got, s.isNew(id, digest))
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", id, got, tt.want)
		}
	}

	// The rows of the first message expire before the row of the second.
	s.exec("DELETE FROM txsvc_inbox.messages WHERE message_id NOT LIKE '%#b'")
	if s.isNew("different messages", "b") {
		t.Error("got a new message after the first one with its id has expired, want a repeat")
	}
}

func TestMissingArguments(t *testing.T) {
	t.Parallel()
	s := setup(t)

	for position := range 3 {
		for _, missing := range []any{nil, ""} {
			args := []any{"billing", "orders", "A1"}
			args[position] = missing
			if _, err := s.firstTime(args[0], args[1], args[2]); sqlState(err) != "22023" {
				t.Errorf("%v: got %v, want SQLSTATE 22023", args, err)
			}
		}
	}
}

func TestRace(t *testing.T) {
	t.Parallel()
	s := setup(t)

	for _, tt := range []struct {
		level     pgx.TxIsoLevel
		firstEnds string
		want      bool
		wantState string
	}{
		{pgx.ReadCommitted, "COMMIT", false, ""},
		{pgx.RepeatableRead, "COMMIT", false, serializationFailure},
		{pgx.Serializable, "COMMIT", false, serializationFailure},
		{pgx.ReadCommitted, "ROLLBACK", true, ""},
		{pgx.RepeatableRead, "ROLLBACK", true, ""},
		{pgx.Serializable, "ROLLBACK", true, ""},
	} {
		id := string(tt.level) + " " + tt.firstEnds
		first, second := s.begin(tt.level), s.begin(tt.level)
		first.wantFirstTime(id, true)

		var got bool
		var call errgroup.Group
		call.Go(func() (err error) {
			got, err = second.firstTime("billing", "orders", id)
			return err
		})
		await.True(t, time.Minute, "the second consumer to wait", func() bool {
			return s.count("pg_locks WHERE pid = $1 AND NOT granted", second.conn.PgConn().PID()) > 0
		})

		first.exec(tt.firstEnds)
		if err := call.Wait(); got != tt.want || sqlState(err) != tt.wantState {
			t.Errorf("%s: got %t and %v, want %t and SQLSTATE %q", id, got, err, tt.want, tt.wantState)
		}

		second.exec("COMMIT")
		second.wantFirstTime(id, false)
	}
}

func TestMinimalRights(t *testing.T) {
	t.Parallel()
	s := connect(t, stacktest.NewDatabase(t))

	suffix := strings.ToLower(rand.Text())
	owner, consumer := "owner_"+suffix, "consumer_"+suffix
	s.exec("CREATE ROLE " + owner + "; CREATE ROLE " + consumer)
	defer s.exec("RESET ROLE; DROP OWNED BY " + owner + ", " + consumer + "; DROP ROLE " + owner + ", " + consumer)

	// The owner may not create schemas.
	s.exec("CREATE SCHEMA txsvc_inbox AUTHORIZATION " + owner + "; SET ROLE " + owner)
	s.exec(inboxSQL)

	s.exec("GRANT USAGE ON SCHEMA txsvc_inbox TO " + consumer + "; SET ROLE " + consumer)
	if _, err := s.firstTime("billing", "orders", "A1"); sqlState(err) != "42501" {
		t.Errorf("without EXECUTE: got %v, want SQLSTATE 42501", err)
	}
	for _, call := range []string{"is_new('billing', 'orders', 'A1', 'a')", "set_retention('1 day')"} {
		if _, err := s.conn.Exec(t.Context(), "SELECT txsvc_inbox."+call); sqlState(err) != "42501" {
			t.Errorf("%s: got %v, want SQLSTATE 42501", call, err)
		}
	}

	s.exec("SET ROLE " + owner + "; GRANT EXECUTE ON FUNCTION txsvc_inbox.first_time TO " + consumer)
	s.exec(inboxSQL)
	s.addOld(10, "15 days")

	s.exec("SET ROLE " + consumer + "; SET search_path = ''")
	s.wantFirstTime("A1", true)
	if !s.isNew("A2", "a") {
		t.Error("got a repeat from is_new, want a new message")
	}
	s.receive(2000)

	s.exec("RESET ROLE")
	s.wantOld(0)
}

func TestGrantConsume(t *testing.T) {
	t.Parallel()
	s := setup(t)

	name := "Billing " + rand.Text()
	role := pgx.Identifier{name}.Sanitize()
	s.exec("CREATE ROLE " + role)
	defer s.exec("RESET ROLE; DROP OWNED BY " + role + "; DROP ROLE " + role)

	s.exec("SELECT txsvc_inbox.grant_consume($1)", name)
	s.exec("SET ROLE " + role)

	if !s.isNew("A1", "a") || !s.isNew("A1", "b") || s.isNew("A1", "a") {
		t.Error("got a wrong answer, want two new messages and a repeat")
	}
	if _, err := s.conn.Exec(t.Context(), "SELECT txsvc_inbox.grant_consume('public')"); sqlState(err) != "42501" {
		t.Errorf("granting as a consumer: got %v, want SQLSTATE 42501", err)
	}
}

func TestLoadAgainBesideAConsumer(t *testing.T) {
	t.Parallel()
	s := setup(t)
	s.exec("UPDATE txsvc_inbox.cleanup SET retention = '20 days'")
	s.wantFirstTime("A1", true)

	consumer := s.begin(pgx.ReadCommitted)
	consumer.receive(2000)

	// A prepared statement cannot have several commands.
	s.exec("SET lock_timeout = '1ms'")
	if _, err := s.conn.Prepare(t.Context(), "load", inboxSQL); err != nil {
		t.Fatal(err)
	}
	s.exec("load")

	s.wantFirstTime("A1", false)
	if got := s.count("txsvc_inbox.cleanup WHERE retention = '20 days'"); got != 1 {
		t.Errorf("got %d rows with the changed retention, want 1", got)
	}
}

func TestLoadAtTheSameTime(t *testing.T) {
	t.Parallel()

	for _, level := range isolationLevels {
		s := connect(t, stacktest.NewDatabase(t))
		for range 2 { // into an empty database, and again
			first, second := s.begin(level), s.begin(level)
			first.exec(inboxSQL)

			var load errgroup.Group
			load.Go(func() error {
				_, err := second.conn.Exec(t.Context(), inboxSQL+"COMMIT")
				return err
			})
			await.True(t, time.Minute, "the second session to wait", func() bool {
				return s.count("pg_locks WHERE pid = $1 AND NOT granted", second.conn.PgConn().PID()) > 0
			})

			first.exec("COMMIT")
			if err := load.Wait(); err != nil {
				t.Fatalf("%s: %v", level, err)
			}
		}
		s.wantFirstTime("A1", true)
	}
}

// Drivers and Flyway replace placeholders even in comments and quoted bodies.
func TestNoPlaceholders(t *testing.T) {
	t.Parallel()

	for _, placeholder := range []string{"%", "?", "${", "$1", " :", "(:", `\`} {
		if strings.Contains(inboxSQL, placeholder) {
			t.Errorf("inbox.sql contains %q", placeholder)
		}
	}
}
