package invariants_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/invariants"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestMain(m *testing.M) { os.Exit(stacktest.With(m).Run()) }

// wholeRows has a row in each state. The SQL functions write some of them.
const wholeRows = `
	INSERT INTO txsvc.topics (name, ordered, selector) VALUES ('t', true, 'hash');
	SELECT txsvc.publish('t', 'k', 'x'), txsvc.publish('t', 'k', 'x', id => 'reservation'),
		txsvc.schedule('t', 'k', 'x', interval '1 day', id => 'scheduled'),
		txsvc.cancel(txsvc.schedule('t', 'k', 'x', interval '1 day', id => 'cancelled'));

	INSERT INTO txsvc.transactions (id, state, delivery, lease_until, uniq_key, kind, shard_key, topic, tag,
		broker, queue_id, selector, reason, commit_log_offset, queue_offset, created_at, decided_at)
	SELECT *, id, 'orders', 'k', 't', '', 'broker-a', 0, '', '', 7, 7, now(), now()
	FROM (VALUES ('fence', 'rolled_back', 'none', NULL), ('rolled back', 'rolled_back', 'none', NULL),
		('prepared', 'prepared', 'none', NULL), ('tracked', 'committed', 'tracked', NULL),
		('pending', 'committed', 'pending', now()), ('parked', 'committed', 'pending', 'infinity'),
		('delivered', 'committed', 'delivered', NULL)) AS r (id, state, delivery, lease_until);

	UPDATE txsvc.transactions SET abandoned = true, fenced = '{fence}' WHERE id = 'fence';
	UPDATE txsvc.transactions SET rejection = '{}' WHERE id = 'rolled back';
	UPDATE txsvc.transactions SET decided_at = NULL, expires_at = now() WHERE id = 'prepared';
	UPDATE txsvc.transactions SET ordered = true, seq = nextval('txsvc.seq'), fenced = '{earlier}' WHERE id = 'pending';
	UPDATE txsvc.transactions SET delivered_at = now() WHERE id = 'delivered';
	INSERT INTO txsvc.prepared (id, kind, expires_at, due_at) VALUES ('prepared', 'orders', now(), now())`

func connect(t *testing.T, url, sql string) *pgx.Conn {
	t.Helper()

	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(t.Context()) })

	if _, err := conn.Exec(t.Context(), sql); err != nil {
		t.Fatal(err)
	}
	return conn
}

func change(id, set string) string {
	return fmt.Sprintf(`UPDATE txsvc.transactions SET %s WHERE id = '%s'`, set, id)
}

// breaks has, for each rule, changes that break only this rule.
var breaks = map[string][]string{
	"state": {
		change("rolled back", "delivery = 'tracked'"), change("tracked", "abandoned = true"),
		change("tracked", "delivery = 'sent'"), change("prepared", "delivery = 'delivered'"),
	},
	"decided_at":   {change("tracked", "decided_at = NULL"), change("scheduled", "decided_at = now()")},
	"delivered_at": {change("delivered", "delivered_at = NULL"), change("pending", "delivered_at = now()")},
	"expires_at":   {change("pending", "expires_at = now()")},
	"lease":        {change("delivered", "lease_until = now()"), change("cancelled", "lease_until = 'infinity'")},
	"rejection":    {change("pending", "rejection = '{}'")},
	"fence":        {change("pending", "fenced = '{earlier, pending}'"), change("prepared", "fenced = '{prepared}'")},
	"tracked": {
		change("tracked", "ordered = true"), change("tracked", "attempts = 1"), change("tracked", "lease_epoch = 2"),
	},
	"outbox": {change("pending", "outbox = true")},
	"queue":  {change("pending", "broker = ''")},
	"seq":    {change("pending", "seq = NULL")},
	"body":   {change("scheduled", "body = NULL"), change("parked", "kind = 'txsvc.publish'")},
	"scheduled": {
		change("scheduled", "kind = 'orders'"), change("scheduled", "broker = 'a'"), change("scheduled", "ordered = true"),
		change("scheduled", "deliver_at = NULL"), change("scheduled", "seq = NULL"),
	},
	"reservation": {
		change("reservation", "kind = 'orders'"), change("reservation", "broker = 'a'"), change("reservation", "body = ''"),
		change("reservation", "ordered = true"), change("reservation", "seq = 0"),
	},
	"reserved": {
		`DELETE FROM txsvc.published`, `DELETE FROM txsvc.transactions WHERE id = 'reservation'`,
		change("reservation", "uniq_key = 'another'"),
	},
	"prepared": {`DELETE FROM txsvc.prepared`, `DELETE FROM txsvc.transactions WHERE id = 'prepared'`},
	"same_seq": {change("pending", "seq = (SELECT min(seq) FROM txsvc.published)")},
}

func TestEachRuleCanFail(t *testing.T) {
	t.Parallel()
	conn := connect(t, stacktest.NewMigrated(t), wholeRows)

	brokenBy := func(sql string) (rules []string) {
		if _, err := conn.Exec(t.Context(), "BEGIN; "+sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
		defer func() { _, _ = conn.Exec(t.Context(), "ROLLBACK") }()

		violations, err := invariants.Check(t.Context(), conn)
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range violations {
			rules = append(rules, v.Rule)
		}
		return rules
	}

	if got := brokenBy(""); got != nil {
		t.Errorf("whole rows: got the broken rules %q, want none", got)
	}
	for rule, changes := range breaks {
		for _, sql := range changes {
			if got := brokenBy(sql); !slices.Equal(got, []string{rule}) {
				t.Errorf("%s: got the broken rules %q, want %q", sql, got, rule)
			}
		}
	}
}

func TestEachRuleHasABreak(t *testing.T) {
	t.Parallel()

	text, err := os.ReadFile("invariants.sql")
	if err != nil {
		t.Fatal(err)
	}

	_, checks, _ := strings.Cut(string(text), "checked AS")
	rules := regexp.MustCompile(`(?:THEN|SELECT) '(\w+)'`).FindAllStringSubmatch(checks, -1)
	if len(rules) != len(breaks) {
		t.Errorf("got %d rules, and breaks for %d", len(rules), len(breaks))
	}
}

// recorder is a test that keeps its errors.
type recorder struct {
	testing.TB
	errors []string
}

func (r *recorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

func TestFailingQueryFailsTheTest(t *testing.T) {
	t.Parallel()
	stacktest.SkipIfShort(t) // the check below needs the subtest

	r := &recorder{}
	t.Run("with another type", func(t *testing.T) {
		r.TB = t
		connect(t, stacktest.NewMigrated(r), `ALTER TABLE txsvc.published RENAME reserved TO old;
			ALTER TABLE txsvc.published ADD reserved text`)
	})

	if len(r.errors) != 1 || !strings.Contains(r.errors[0], "the query of invariants.sql failed") {
		t.Errorf("got the errors %q, want the failure of the query", r.errors)
	}
}

func TestHarnessChecksAfterTheTest(t *testing.T) {
	t.Parallel()
	stacktest.SkipIfShort(t) // the check below needs the subtest

	r := &recorder{}
	t.Run("broken", func(t *testing.T) {
		r.TB = t
		invariants.Waive(t, "it shows that a waiver covers only its rule", "queue")
		connect(t, stacktest.NewMigrated(r), wholeRows+";"+change("pending", "seq = NULL, broker = ''"))
	})

	want := []string{`after the test, 1 rows break the rule "seq" of invariants.sql, such as pending (pending)`}
	if !slices.Equal(r.errors, want) {
		t.Errorf("got the errors %q, want %q", r.errors, want)
	}
}
