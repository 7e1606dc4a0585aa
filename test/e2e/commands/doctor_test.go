package commands

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestDoctor: the command reports what is wrong. If a part does not answer, it
// still checks the others.
func TestDoctor(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	broken := e.WriteConfig("kinds:\n  a: {topic: nowhere-" + e.Topic + ", local: {sql: select * from nosuch}}\n")

	for name, tc := range map[string]struct {
		env  []string
		code int
		want []e2e.Finding
	}{
		// The warning is about the database, which does not wait for the disk
		// in tests.
		"all answer": {nil, 2, []e2e.Finding{
			{Severity: "ok", About: "migrations"},
			{Severity: "ok", About: "database", Found: "PostgreSQL "},
			{Severity: "ok", About: "topic:" + e.Topic, Found: "4 queues"},
			{Severity: "ok", About: "broker:broker-a", Found: "RocketMQ 5."},
			{Severity: "note", About: "broker:broker-a", Found: "flushDiskType=ASYNC_FLUSH"},
			{Severity: "note", About: "broker:broker-a", Found: "forceVerifyPropCRC=false"},
		}},
		"no name server": {[]string{"TXSVC_NAMESERVERS=127.0.0.1:1"}, 3, []e2e.Finding{
			{Severity: "problem", About: "nameserver"}, {Severity: "ok", About: "migrations"},
		}},
		"no database": {[]string{"TXSVC_DATABASE_URL=postgres://x:hunter2@127.0.0.1:1/x"}, 3, []e2e.Finding{
			{Severity: "problem", About: "database", Found: "connection refused"},
			{Severity: "ok", About: "topic:" + e.Topic},
			{Severity: "ok", About: "broker:broker-a", Found: "RocketMQ 5."},
		}},
		"bad settings": {
			[]string{
				"TXSVC_DATABASE_URL=postgres://x:hunter2@127.0.0.1:port/x",
				"TXSVC_LISTEN=0.0.0.0:80",
				"TXSVC_CONFIG=no-such.yaml",
			},
			3,
			[]e2e.Finding{
				{Severity: "problem", About: "settings", Found: "TXSVC_DATABASE_URL"},
				{Severity: "problem", About: "settings", Found: "TXSVC_LISTEN"},
				{Severity: "problem", About: "kinds", Found: "no-such.yaml"},
				{Severity: "ok", About: "broker:broker-a", Found: "RocketMQ 5."},
			},
		},
		"bad kinds": {[]string{"TXSVC_CONFIG=" + broken}, 3, []e2e.Finding{
			{Severity: "problem", About: "kinds", Found: `relation "nosuch" does not exist`},
			{Severity: "problem", About: "topic:nowhere-" + e.Topic, Found: "does not exist"},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			code, findings := e2e.RunDoctor(e, tc.env...)
			for _, want := range tc.want {
				if !e2e.HasFinding(findings, want.Severity, want.About, want.Found) {
					t.Errorf("got %+v, want %+v", findings, want)
				}
			}
			if code != tc.code {
				t.Errorf("got the exit code %d and %+v, want %d", code, findings, tc.code)
			}

			if slices.ContainsFunc(findings, func(f e2e.Finding) bool {
				return strings.Contains(f.Found, "its clock is")
			}) {
				t.Errorf("got %+v, want no difference between the clocks of one machine", findings)
			}
		})
	}
}

// TestDoctorFindsUnsentMessages: messages wait in a topic that no service has
// any more.
func TestDoctorFindsUnsentMessages(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Exec(`INSERT INTO txsvc.topics (name, ordered, selector)
		VALUES ('old', false, 'hash'), ('new', false, 'hash');
		SELECT txsvc.publish(name, 'k', 'body') FROM txsvc.topics;
		UPDATE txsvc.published SET created_at = now() - interval '1 hour' WHERE topic = 'old'`)

	if _, got := e2e.RunDoctor(e); !e2e.HasFinding(got, "problem", "topic:old", "have waited") ||
		e2e.HasFinding(got, "problem", "topic:new", "") {
		t.Errorf("got %+v, want a problem with the topic old only", got)
	}
}

// TestDoctorFindsSlowDatabase uses the service's role, to which PostgreSQL does
// not show the times of other roles' sessions.
func TestDoctorFindsSlowDatabase(t *testing.T) {
	t.Parallel()
	e, _ := servicetest.NewLentDatabaseEnv(t, stacktest.Shared(t).Nameservers)
	asService := "TXSVC_DATABASE_URL=" + e2e.GrantRoles(e).Service
	e.Exec(`INSERT INTO txsvc.activity VALUES (now() - interval '5 hours', 'committed', 1)`)

	backup, err := e.DB.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = backup.Rollback(t.Context()) }()
	if _, err := backup.Exec(t.Context(), `SELECT set_config('application_name', 'pg_dump', true)`); err != nil {
		t.Fatal(err)
	}

	if _, got := e2e.RunDoctor(e, asService); e2e.HasFinding(got, "warning", "database", "snapshot") {
		t.Errorf("got %+v, want no warning about a new snapshot", got)
	}

	e.Exec(`INSERT INTO txsvc.activity VALUES (now() - interval '3 hours', 'committed', 1);
		UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'txsvc.transactions_due'::regclass`)

	_, got := e2e.RunDoctor(e, asService)
	for _, want := range []string{"pg_dump) holds a snapshot", "at least 2h5", "txsvc.transactions_due is invalid"} {
		if !e2e.HasFinding(got, "warning", "database", want) {
			t.Errorf("got %+v, want a warning with %q", got, want)
		}
	}
}
