package scheduled_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// warningsOf runs statements in a new session, and returns the codes of their warnings.
func (e *env) warningsOf(sql string) (codes []string) {
	e.T.Helper()
	config := e.Side.Config().ConnConfig
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { codes = append(codes, n.Code) }

	conn, err := pgx.ConnectConfig(e.T.Context(), config)
	if err != nil {
		e.T.Fatal(err)
	}
	defer conn.Close(e.T.Context())

	if _, err := conn.Exec(e.T.Context(), sql); err != nil {
		e.T.Fatal(err)
	}
	return codes
}

func TestCancelFreesTheIDInItsTransaction(t *testing.T) {
	t.Parallel()
	const (
		cancel  = `SELECT txsvc.cancel('r');`
		repeat  = `SELECT txsvc.schedule('plain', 'k', 'old', now(), id => 'r');`
		replace = `SELECT txsvc.schedule('lines', 'other', 'new', now(), id => 'r');`
		commit  = `COMMIT; BEGIN;`
	)

	for name, tc := range map[string]struct {
		calls, published string
		warnings         []string
	}{
		"moved":               {calls: cancel + repeat, published: "old"},
		"replaced":            {calls: cancel + replace, published: "new"},
		"twice":               {calls: cancel + repeat + cancel + replace + replace, published: "new"},
		"published instead":   {calls: cancel + `SELECT txsvc.publish('plain', 'k', 'new', id => 'r');`, published: "new"},
		"cancelled before":    {calls: cancel + commit + cancel + repeat, published: "old"},
		"moved and cancelled": {calls: cancel + repeat + cancel},
		"cancel undone":       {calls: `SAVEPOINT s;` + cancel + `ROLLBACK TO s;` + repeat},
		"published later":     {calls: cancel + commit + cancel + `SELECT txsvc.publish('plain', 'k', 'new', id => 'r');`, published: "new"},
		"freed once":          {calls: cancel + commit + cancel + repeat + strings.Replace(repeat, "now()", "interval '1 day'", 1), published: "old"},
		"repeat undone":       {calls: cancel + commit + `SAVEPOINT s;` + cancel + `ROLLBACK TO s;` + repeat, warnings: []string{"01TX1"}},
		"repeat committed":    {calls: cancel + commit + cancel + commit + repeat, warnings: []string{"01TX1"}},
		"a lone repeat":       {calls: cancel + commit + repeat, warnings: []string{"01TX1"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := setup(t)
			e.Exec(`SELECT txsvc.schedule('plain', 'k', 'old', interval '1 hour', id => 'r')`)

			warnings := e.warningsOf(`BEGIN;` + tc.calls + `COMMIT`)
			e.release()

			if got := e.published(); got != tc.published || !slices.Equal(warnings, tc.warnings) {
				t.Errorf("got %q and the warnings %q, want %q and %q", got, warnings, tc.published, tc.warnings)
			}
		})
	}
}

func TestMoveByAGeneratedID(t *testing.T) {
	t.Parallel()
	e := setup(t)
	id := pgtest.Value[string](e.Env, `SELECT txsvc.schedule('plain', 'k', 'old', interval '1 hour')`)

	e.Exec(`SELECT txsvc.schedule('plain', 'k', 'new', now(), id => $1) WHERE txsvc.cancel($1)`, id)
	e.awaitPublished("new")
}

func TestWarnings(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(`SELECT txsvc.schedule('plain', 'k', 'x', now(), id => 'sent')`)
	e.release()

	for arguments, want := range map[string][]string{
		`(now() + interval '30 minutes') AT TIME ZONE 'UTC', id => 'naive'`: {"01TX2"},
		`now() - interval '9 minutes'`:                                      nil,
		`interval '30 minutes', id => 'sent'`:                               {"01TX1"},
	} {
		got := e.warningsOf(`SET timezone = 'Asia/Shanghai'; SELECT txsvc.schedule('plain', 'k', 'x', ` + arguments + `)`)
		if !slices.Equal(got, want) {
			t.Errorf("%s: got the warnings %q, want %q", arguments, got, want)
		}
	}

	if got := e.Count(`txsvc.unsent WHERE id = 'naive' AND deliver_at < now() - interval '7 hours'`); got != 1 {
		t.Errorf("got %d messages with the requested time, want 1", got)
	}
}

// TestFormsOfTheTime: no combination of types, or of missing types, is ambiguous.
func TestFormsOfTheTime(t *testing.T) {
	t.Parallel()
	e := setup(t)
	at := time.Now().Add(time.Hour).In(time.FixedZone("", 8*3600))
	text := at.Format(time.RFC3339)

	for _, body := range []string{`'{}'`, `'{}'::text`, `'{}'::varchar`, `'{}'::json`, `'{}'::jsonb`, `'{}'::bytea`, `@body`} {
		for _, when := range []string{
			`interval '1 hour'`, `@delay::interval`, `deliver_at => interval '1 hour'`, `now() + '1 hour'`,
			`localtimestamp + '1 hour'`, `'` + text + `'`, `deliver_at => '` + text + `'`, `@time`, `@text`,
		} {
			id := pgtest.Value[string](e.Env, `SELECT txsvc.schedule(@topic, 'k', `+body+`, `+when+`, tag => 't')`,
				pgx.NamedArgs{"topic": "plain", "body": "{}", "delay": time.Hour, "time": at, "text": text})

			got := pgtest.Value[time.Time](e.Env, `SELECT deliver_at FROM txsvc.unsent WHERE id = $1 AND body = '{}'`, id)
			if got.Sub(at).Abs() > 10*time.Minute {
				t.Errorf("%s, %s: got %s, want %s", body, when, got, at)
			}
		}
	}
}

func TestListByTime(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(`SELECT txsvc.schedule(topic, 'k', 'x', now() + hours * interval '1 hour', id => id)
		FROM (VALUES ('d', 'plain', 3), ('b', 'lines', 2), ('c', 'plain', 2), ('e', 'lines', 4), ('a', 'plain', 1))
			AS m (id, topic, hours);
		SET LOCAL txsvc.tenant = 'other';
		SELECT txsvc.schedule('plain', 'k', 'x', interval '1 minute')`)

	var ids string
	var counts []int
	for after := (*txn.Position)(nil); after != nil || counts == nil; {
		page, err := e.Store.List(t.Context(), txn.Filter{ByTime: true, Tenant: new("")}, 2, after)
		if err != nil {
			t.Fatal(err)
		}

		for _, item := range page.Items {
			ids += item.ID
		}
		counts = append(counts, page.Remaining.Items)
		after = page.Next
	}

	if ids != "abcde" || !slices.Equal(counts, []int{5, 3, 1}) {
		t.Errorf("got %s with the counts %d, want abcde with 5, 3 and 1", ids, counts)
	}
}
