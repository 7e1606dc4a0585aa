package losses_test

import (
	"slices"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// exchange stores offsets of the log "t", and returns all that is stored then.
func (e env) exchange(name, incarnation string, offsets ...int64) (txn.KnownBroker, []txn.HighOffset) {
	e.T.Helper()
	for _, offset := range offsets {
		news := txn.Receipts{Incarnation: incarnation, Highs: []txn.HighOffset{{Log: "t", Offset: offset, Since: time.Now()}}}
		_, _, err := e.Store.ExchangeReceipts(e.T.Context(), name, news, time.Now())
		e.must(err)
	}

	known, highs, err := e.Store.ExchangeReceipts(e.T.Context(), name, txn.Receipts{Incarnation: incarnation}, time.Time{})
	e.must(err)
	return known, highs
}

// A setback asks for one resend, from before the first lost receipt, however many
// replicas report it.
func TestSetback(t *testing.T) {
	t.Parallel()
	e := setup(t)
	for _, name := range []string{broker, "proxy", "other"} {
		e.must(e.Store.RecordPresence(t.Context(), name, true))
	}

	first, _ := e.exchange(broker, "")
	e.Exec(`INSERT INTO txsvc.receipts SELECT $1, $2, at, 't', 0, high, at
		FROM (VALUES ($3::timestamptz, 59), ($4, 70), ($5, 99)) AS r (at, high)`,
		broker, first.Incarnation, second(0), second(100), second(200))
	if _, got := e.exchange(broker, ""); !slices.Equal(got, []txn.HighOffset{{Log: "t", Offset: 99}}) {
		t.Errorf("got %+v, want the offset 99", got)
	}

	news := txn.Receipts{
		Incarnation: first.Incarnation,
		Setback:     &txn.Setback{Log: "t", Offset: 60, Brokers: []string{broker, "proxy"}},
	}
	e.must(e.Store.RecordSetback(t.Context(), broker, news, 20*time.Second))
	known, highs := e.exchange(broker, first.Incarnation, 100)
	if !known.Comparing || !known.IncarnationChanged || len(highs) > 0 ||
		!known.KnownSince.Equal(second(80)) || !known.SeenAt.Equal(second(200)) {
		t.Errorf("got %+v and %+v, want a resend from second 80 on, and no offsets", known, highs)
	}

	e.must(e.Store.RecordSetback(t.Context(), broker, news, 20*time.Second))
	if again, _ := e.exchange(broker, ""); again.Incarnation != known.Incarnation {
		t.Errorf("got %+v, want one resend for both reports", again)
	}
	for name, want := range map[string]bool{"proxy": true, "other": false} {
		if got, _ := e.exchange(name, ""); got.Comparing != want {
			t.Errorf("%s: got %+v, want a resend: %t", name, got, want)
		}
	}
}

// Only a log that grows forgets its old rows.
func TestQuietLogKeepsItsOffset(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.must(e.Store.RecordPresence(t.Context(), broker, true))
	known, _ := e.exchange(broker, "")
	e.Exec(`INSERT INTO txsvc.receipts SELECT $1, $2, now() - interval '1 day', log, 0, 5, now()
		FROM unnest('{quiet,t}'::text[]) AS log`, broker, known.Incarnation)

	e.exchange(broker, known.Incarnation, 9)

	var got string
	e.must(e.Store.Pool().QueryRow(t.Context(),
		`SELECT string_agg(log || high, ' ' ORDER BY log) FROM txsvc.receipts`).Scan(&got))
	if got != "quiet5 t9" {
		t.Errorf("got %q, want quiet5 t9", got)
	}
}

// An absence ends when a replica begins to listen, and not when it can say so.
func TestAbsence(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.must(e.Store.RecordPresence(t.Context(), broker, true))
	e.Exec(`UPDATE txsvc.brokers SET seen_at = now() - interval '1 hour'`)
	e.must(e.Store.RecordPresence(t.Context(), broker, false))

	for _, step := range []struct {
		listened time.Duration
		want     bool
	}{{2 * time.Hour, false}, {time.Second, true}} {
		e.must(e.Store.RecordAbsence(t.Context(), broker, time.Now().Add(-step.listened), time.Minute, time.Minute))
		if got, _ := e.exchange(broker, ""); got.Comparing != step.want || got.IncarnationChanged {
			t.Errorf("after listening for %s: got %+v, want a resend: %t", step.listened, got, step.want)
		}
	}
}
