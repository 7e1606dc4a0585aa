package upkeep_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/postgres/upkeep"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/invariants"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// ahead is how far the database's clock was ahead until a moment ago.
const ahead = 200 * time.Second

// TestSetBack: after the correction, everything that waits by the database's
// clock is due as if the clock had never been ahead, and the present holders
// still have enough time.
func TestSetBack(t *testing.T) {
	t.Parallel()
	invariants.Waive(t, "the repair of times reads txsvc.prepared alone", "prepared")
	e := pgtest.New(t)
	e.CommitOrders("leased", "paused", "backed-off", "parked")
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'pending', outbox = id <> 'leased',
		commit_log_offset = -1, queue_offset = -1, lease_until = now() + CASE id
		WHEN 'leased' THEN interval '208 s'
		WHEN 'paused' THEN interval '230 s'
		WHEN 'backed-off' THEN interval '9 s'
		ELSE 'infinity' END`)
	e.Exec(`INSERT INTO txsvc.producers (prefix, seen_at)
		VALUES ('dead', now() + interval '200 s'), ('quiet', now() - interval '5 s')`)
	e.Exec(`INSERT INTO txsvc.prepared (id, kind, prepared_at, expires_at, due_at, asked_at) VALUES
		('new', 'k', now() + interval '200 s', now() + interval '1 hour', now() + interval '210 s', NULL),
		('asked', 'k', now() - interval '1 min', now() + interval '1 hour', now() + interval '220 s',
			now() + interval '200 s'),
		('right', 'k', now() - interval '1 min', now() + interval '1 hour', now() + interval '300 s',
			now() - interval '1 s')`)
	e.Exec(`INSERT INTO txsvc.topic_queues (topic, queues, in_use_from)
		VALUES ('moved', '{}', now() + interval '205 s')`)
	e.Exec(`INSERT INTO txsvc.sending (topic, seqs, until) VALUES ('published', '{1}', now() + interval '208 s')`)
	e.Exec(`INSERT INTO txsvc.brokers (broker, run, noticed_at, seen_at, known_since)
		VALUES ('a', '1', now() + interval '200 s', now(), now() + interval '190 s')`)

	if err := e.Store.Clock.Check(t.Context()); err != nil {
		t.Fatal(err)
	}

	lease := txn.DefaultTiming().Lease()
	for what, tc := range map[string]struct {
		column string
		want   time.Duration
	}{
		"a lease":              {`lease_until FROM txsvc.transactions WHERE id = 'leased'`, lease},
		"the lease of a topic": {`until FROM txsvc.sending`, lease},
		"a pause":              {`lease_until FROM txsvc.transactions WHERE id = 'paused'`, lease},
		"a pause that is possible": {
			`lease_until FROM txsvc.transactions WHERE id = 'backed-off'`,
			9 * time.Second,
		},
		"a dead process's sign of life": {`seen_at FROM txsvc.producers WHERE prefix = 'dead'`, 0},
		"another one": {
			`seen_at FROM txsvc.producers WHERE prefix = 'quiet'`,
			-5 * time.Second,
		},
		"the last comparison with a broker":  {`noticed_at FROM txsvc.brokers`, 0},
		"the first delivery to that broker":  {`known_since FROM txsvc.brokers`, 190*time.Second - txn.ClockSkew},
		"the first question":                 {`due_at FROM txsvc.prepared WHERE id = 'new'`, 10 * time.Second},
		"the next question":                  {`due_at FROM txsvc.prepared WHERE id = 'asked'`, 20 * time.Second},
		"a question that has its right time": {`due_at FROM txsvc.prepared WHERE id = 'right'`, 300 * time.Second},
		"an expiry, which was told":          {`expires_at FROM txsvc.prepared WHERE id = 'new'`, time.Hour},
		"the time from which a list is in use": {
			`in_use_from FROM txsvc.topic_queues`, txn.DefaultTiming().AcceptPause,
		},
	} {
		seconds := pgtest.Value[float64](e,
			`SELECT extract(epoch FROM x.at - clock_timestamp())::float8 FROM (SELECT `+tc.column+`) AS x (at)`)
		got := time.Duration(seconds * float64(time.Second))
		if diff := tc.want - got; diff < -time.Second || diff > pgtest.Patience {
			t.Errorf("%s: got %s from now, want %s", what, got, tc.want)
		}
	}

	if n := e.Count(`txsvc.transactions WHERE id = 'parked' AND lease_until = 'infinity'`); n != 1 {
		t.Error("a parked message is not parked any more")
	}
}

// TestSteadySince: Observe notices a jump of the database's clock in either
// direction, and ignores drift.
func TestSteadySince(t *testing.T) {
	t.Parallel()
	began := time.Now().Add(-time.Hour)
	w := upkeep.NewClock(nil, began, slog.New(slog.NewTextHandler(t.Output(), nil)))
	observe := func(off time.Duration) { w.Observe(time.Now().Add(off), time.Now()) }

	observe(ahead)
	observe(ahead + 300*time.Millisecond)
	if got := w.SteadySince(); !got.Equal(began) {
		t.Errorf("got a step at %s, want none", got)
	}

	for _, off := range []time.Duration{0, ahead, 0} {
		before := time.Now()
		observe(off)
		if w.SteadySince().Before(before) {
			t.Errorf("a step to %s was not noticed", off)
		}
	}
}

// TestLateAnswers: an answer that arrives late neither looks like a jump of the
// clock, nor hides one.
func TestLateAnswers(t *testing.T) {
	t.Parallel()

	type reading struct{ off, late time.Duration }
	const stall = 5 * time.Second
	for name, tc := range map[string]struct {
		readings []reading
		wantJump bool
	}{
		"the first is late":     {[]reading{{0, stall}, {0, 0}, {0, 0}}, false},
		"the second is late":    {[]reading{{0, 0}, {0, stall}, {0, 0}}, false},
		"a jump during a stall": {[]reading{{0, 0}, {3 * time.Second, stall}, {3 * time.Second, 0}}, true},
		"a jump after a stall":  {[]reading{{0, 0}, {0, stall}, {-3 * time.Second, 0}}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			clock := upkeep.NewClock(nil, time.Time{}, slog.New(slog.DiscardHandler))
			for _, r := range tc.readings {
				readAt := time.Now().Add(-r.late)
				clock.Observe(readAt.Add(r.off), readAt)
			}

			if got := !clock.SteadySince().IsZero(); got != tc.wantJump {
				t.Errorf("%s: got a jump: %t, want %t", name, got, tc.wantJump)
			}
		})
	}
}

// TestRepairAfterStep: a steady clock needs few repairs, but the first look
// after a step repairs.
func TestRepairAfterStep(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	look := func() {
		t.Helper()
		if err := e.Store.Clock.Check(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	look()
	e.Store.Clock.Observe(time.Now().Add(ahead), time.Now())
	e.Exec(`INSERT INTO txsvc.producers (prefix, seen_at) VALUES ('dead', now() + interval '200 s')`)
	look()
	if n := e.Count(`txsvc.producers WHERE seen_at > now()`); n != 0 {
		t.Errorf("got %d times in the future, want none", n)
	}
}
