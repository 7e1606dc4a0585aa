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

// Only a log that grows forgets its old rows, except the newest of them.
func TestQuietLogKeepsItsOffset(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.must(e.Store.RecordPresence(t.Context(), broker, true))
	known, _ := e.exchange(broker, "")
	e.Exec(`INSERT INTO txsvc.receipts SELECT $1, $2, now() - days * interval '1 day', log, 0, 6 - days, now()
		FROM unnest('{quiet,t}'::text[]) AS log, generate_series(1, 2) AS days`, broker, known.Incarnation)

	e.exchange(broker, known.Incarnation, 9)

	var got string
	e.must(e.Store.Pool().QueryRow(t.Context(),
		`SELECT string_agg(log || high, ' ' ORDER BY log, high) FROM txsvc.receipts`).Scan(&got))
	if got != "quiet4 quiet5 t5 t9" {
		t.Errorf("got %q, want quiet4 quiet5 t5 t9", got)
	}
}

// An exchange reads no old rows of other logs.
func TestExchangeSkipsQuietLogs(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.must(e.Store.RecordPresence(t.Context(), broker, true))
	known, _ := e.exchange(broker, "")
	e.Exec(`INSERT INTO txsvc.receipts SELECT $1, $2, now() - n % 60 * interval '10 seconds' - interval '1 hour',
		'quiet ' || n / 60, 0, n, now() FROM generate_series(1, 30000) AS n`, broker, known.Incarnation)

	const blocks = `SELECT sum(pg_stat_get_blocks_fetched(oid))::bigint FROM pg_class
		WHERE relnamespace = 'txsvc'::regnamespace AND relname LIKE 'receipts%'`
	const exchanges = 10
	e.Exec(`ANALYZE txsvc.receipts`)
	before := e.Statistic(blocks)
	for offset := range int64(exchanges) {
		news := txn.Receipts{Incarnation: known.Incarnation, Highs: []txn.HighOffset{{Log: "t", Offset: offset, Since: time.Now()}}}
		_, _, err := e.Store.ExchangeReceipts(t.Context(), broker, news, time.Now())
		e.must(err)
	}

	if got := (e.Statistic(blocks) - before) / exchanges; got > 100 {
		t.Errorf("got %d blocks for each exchange, want at most 100", got)
	}
}

// In a NORMAL topic, the first receipt after a loss and a long pause may only raise the
// last rank. The resend still begins before the loss.
func TestSetbackAfterPause(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.must(e.Store.RecordPresence(t.Context(), broker, true))
	first, _ := e.exchange(broker, "")
	lostAt := time.Now().Add(-time.Hour).Truncate(time.Second)
	e.Exec(`INSERT INTO txsvc.receipts VALUES ($1, $2, $3, 't', 3, 20, $3)`, broker, first.Incarnation, lostAt)

	news := txn.Receipts{
		Incarnation: first.Incarnation,
		Highs:       []txn.HighOffset{{Log: "t", Rank: 3, Offset: 23, Since: time.Now()}},
	}
	_, _, err := e.Store.ExchangeReceipts(t.Context(), broker, news, time.Now())
	e.must(err)
	news.Setback = &txn.Setback{Log: "t", Rank: 3, Offset: 21, Brokers: []string{broker}}
	e.must(e.Store.RecordSetback(t.Context(), broker, news, time.Second))

	if got, _ := e.exchange(broker, ""); !got.KnownSince.Equal(lostAt.Add(-time.Second)) {
		t.Errorf("got a resend from %s on, want a second before %s", got.KnownSince, lostAt)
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
