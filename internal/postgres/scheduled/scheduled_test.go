package scheduled_test

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/postgres/scheduled"
	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// env is a database with the topics "plain" and "lines". Only "lines" is ordered.
type env struct {
	*pgtest.Env
	releaser *scheduled.Releaser
}

func setup(t *testing.T) *env {
	t.Helper()
	e := pgtest.New(t)

	topics := []txn.DeclaredTopic{{Name: "plain", Selector: "hash"}, {Name: "lines", Ordered: true, Selector: "hash"}}
	if err := e.Store.Declare(t.Context(), topics); err != nil {
		t.Fatal(err)
	}

	return &env{Env: e, releaser: scheduled.New(e.Store.DB)}
}

// release publishes all due messages that are not locked.
func (e *env) release() (wait time.Duration) {
	e.T.Helper()
	for wait == 0 {
		var err error
		if _, wait, err = e.releaser.ReleaseDue(e.T.Context(), []string{"plain", "lines"}); err != nil {
			e.T.Fatal(err)
		}
	}

	return wait
}

// published returns the bodies of the published messages, in the order of their
// sequence numbers.
func (e *env) published() string {
	return pgtest.Value[string](e.Env, `SELECT coalesce(string_agg(convert_from(body, 'UTF8'), ' ' ORDER BY seq), '')
		FROM txsvc.published`)
}

func (e *env) awaitPublished(want string) {
	e.T.Helper()
	await.Success(e.T, time.Minute, func() error {
		e.release()
		if got := e.published(); got != want {
			return fmt.Errorf("got the published messages %q, want %q", got, want)
		}
		return nil
	})
}

func (e *env) cancel(id string) bool {
	return pgtest.Value[bool](e.Env, `SELECT txsvc.cancel($1)`, id)
}

func TestOnlyDueMessagesArePublished(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(`SELECT txsvc.schedule('lines', 'k', 'later', now() + interval '1 hour', id => 'later');
		SELECT txsvc.schedule('lines', 'k', 'past', '2001-01-01Z', id => 'past');
		SELECT txsvc.publish('lines', 'k', 'direct');`)
	e.Exec(`BEGIN; SELECT txsvc.schedule('lines', 'k', 'undone', now()); ROLLBACK`)

	e.awaitPublished("direct past")

	if later := e.Find("later"); later.Delivery != txn.DeliveryScheduled ||
		time.Until(later.DeliverAt).Round(time.Hour) != time.Hour {
		t.Errorf("got %s at %s, want scheduled in an hour", later.Delivery, later.DeliverAt)
	}
	if past := e.Find("past"); past.Delivery != txn.DeliveryPending || past.DeliverAt.Year() != 2001 ||
		past.MessageID == "" {
		t.Errorf("got %+v, want it pending with a message id, and with the requested time", past)
	}
	if got := e.Count(`txsvc.unsent WHERE (deliver_at IS NULL) = (body = 'direct')`); got != 3 {
		t.Errorf("got %d rows in txsvc.unsent, want 3", got)
	}
}

func TestRefusals(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(`SELECT txsvc.schedule('plain', 'k', 'x', now() + interval '10 years', id => 'scheduled');
		SELECT txsvc.publish('plain', 'k', 'x', id => 'published')`)

	for _, tc := range []struct{ call, state, names string }{
		{`schedule('plain', 'k', 'x', NULL)`, "TX031", "deliver_at"},
		{`schedule('plain', 'k', 'x', 'infinity')`, "TX031", "deliver_at"},
		{`schedule('plain', 'k', 'x', '-infinity')`, "TX031", "deliver_at"},
		{`schedule('plain', 'k', 'x', now() + interval '10 years 2 days')`, "TX031", "deliver_at"},
		{`schedule('other', 'k', '{}'::jsonb, now())`, "TX020", "topic"},
		{`schedule('plain', 'k', '{}'::json, now(), tag => 'a||b')`, "TX023", "tag"},
		{`schedule('plain', 'k', 'y', now(), id => 'scheduled')`, "TX028", "id"},
		{`schedule('plain', 'k', 'x', now(), id => 'published')`, "TX028", "id"},
		{`publish('plain', 'k', 'x', id => 'scheduled')`, "TX028", "id"},
	} {
		_, err := e.Side.Exec(t.Context(), `SELECT txsvc.`+tc.call)

		refused, ok := errors.AsType[*pgconn.PgError](err)
		if !ok || refused.Code != tc.state || !strings.Contains(refused.Message, ": "+tc.names) {
			t.Errorf("%s: got %v, want %s about %s", tc.call, err, tc.state, tc.names)
		}
	}
}

func TestRepeatedCallKeepsTheFirstTime(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Decide(pgtest.Attempt("orders", "fenced", `{}`)) // leaves an abandoned row

	for _, id := range []string{"new", "fenced"} {
		e.Exec(`SELECT txsvc.schedule('plain', 'k', 'x', now() + interval '1 hour', id => $1)`, id)
		e.Exec(`SELECT txsvc.schedule('plain', 'k', 'x', now(), id => $1)`, id)
	}
	e.release()

	if got := e.Count(`txsvc.unsent WHERE body = 'x' AND deliver_at > now()`); got != 2 || e.published() != "" {
		t.Errorf("got %d scheduled messages and %q published, want 2 and none", got, e.published())
	}
}

func TestCancel(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(`SELECT txsvc.schedule('plain', 'k', id, now(), id => id)
		FROM unnest('{cancelled,raced,sent}'::text[]) AS id`)

	first := e.cancel("cancelled")
	second := e.cancel("cancelled")
	if !first || !second {
		t.Errorf("got %t and %t, want true twice", first, second)
	}
	e.Exec(`SELECT txsvc.schedule('plain', 'k', 'cancelled', now(), id => 'cancelled')`)

	rollBack := e.Lock(`SELECT txsvc.cancel('raced')`)
	e.awaitPublished("sent")
	rollBack()
	e.awaitPublished("sent raced")

	for _, id := range []string{"sent", "raced", "unknown"} {
		if e.cancel(id) {
			t.Errorf("%s: got true, want false", id)
		}
	}
	if got := e.Find("cancelled"); got.State != txn.StateCommitted || got.Delivery != txn.DeliveryNone {
		t.Errorf("got %s and %s, want committed and none", got.State, got.Delivery)
	}
}

// TestLockedKeyDelaysNoOther: the messages of the locked key fill several batches.
func TestLockedKeyDelaysNoOther(t *testing.T) {
	t.Parallel()
	for name, lock := range map[string]string{
		"advisory lock": `SELECT txsvc.publish('lines', 'locked', 'x')`,
		"row": `SELECT txsvc.publish('lines', CASE WHEN n = 70 THEN 'locked' ELSE 'k' || n END, 'x')
			FROM generate_series(1, 70) AS n`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := setup(t)
			unlock := e.Lock(lock)
			e.Exec(`SELECT txsvc.schedule('lines', 'locked', n::text, now()) FROM generate_series(1, 4500) AS n;
				SELECT txsvc.schedule('lines', 'free', 'free', now())`)

			e.awaitPublished("free")
			unlock()
			e.awaitPublished("free " + pgtest.Value[string](e.Env,
				`SELECT string_agg(n::text, ' ') FROM generate_series(1, 4500) AS n`))
		})
	}
}

func TestManyKeysAndLargeBodies(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(`SELECT txsvc.schedule('lines', 'k' || n, 'x', now()) FROM generate_series(1, 1000) AS n;
		SELECT txsvc.schedule('plain', 'k', repeat('x', 4000000), now()) FROM generate_series(1, 5)`)

	// The topics share the limits of one transaction, until they turn out to have backlogs.
	for _, want := range []int{128 + 1, 256 + 3} {
		released, wait, err := e.releaser.ReleaseDue(t.Context(), []string{"plain", "lines"})
		if released != want || wait != 0 || err != nil {
			t.Errorf("got %d messages and a wait of %s (%v), want %d and no wait", released, wait, err, want)
		}
	}

	e.release()
	if got := pgtest.Value[int](e.Env, `SELECT sum(length(body)) FROM txsvc.published`); got != 20_001_000 {
		t.Errorf("got %d bytes, want 20001000", got)
	}
}

func TestScheduledMessageIsNoBacklog(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(`SELECT txsvc.schedule('plain', 'k', 'x', now() + interval '1 hour', id => id)
		FROM unnest('{waits,cancelled,late}'::text[]) AS id;
		UPDATE txsvc.transactions SET created_at = now() - interval '30 days';
		UPDATE txsvc.transactions SET deliver_at = now() - interval '3 hours' WHERE id = 'late'`)
	e.cancel("cancelled")

	sweeper := upkeep.NewSweeper(e.Store.DB, time.Hour, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if stepped, deleted, err := sweeper.Step(t.Context()); !stepped || deleted != 0 || err != nil {
		t.Errorf("retention: got a step: %t, and %d deleted rows (%v), want a step that deletes none",
			stepped, deleted, err)
	}

	pending, err := e.Store.Pending(t.Context())
	hasBacklog := pending.Count != 0 || pending.Oldest != 0
	if hasBacklog || pending.Overdue.Round(time.Hour) != 3*time.Hour || err != nil {
		t.Errorf("got %+v (%v), want no backlog, and 3 hours overdue", pending, err)
	}

	for _, tc := range []struct {
		filter txn.Filter
		want   string
	}{
		{txn.Filter{}, "waits late cancelled"},
		{txn.Filter{Scheduled: new(true)}, "waits late"},
		{txn.Filter{Scheduled: new(true), Delivery: txn.DeliveryPending}, "waits late"},
		{txn.Filter{Scheduled: new(false)}, "cancelled"},
		{txn.Filter{Delivery: txn.DeliveryNone}, "cancelled"},
		{txn.Filter{Delivery: txn.DeliveryPending}, ""},
	} {
		page, err := e.Store.List(t.Context(), tc.filter, 10, nil)

		var ids []string
		for _, item := range page.Items {
			ids = append(ids, item.ID)
		}
		if got := strings.Join(ids, " "); got != tc.want || err != nil {
			t.Errorf("%+v: got %q (%v), want %q", tc.filter, got, err, tc.want)
		}
	}
}
