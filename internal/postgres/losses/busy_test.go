package losses_test

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// Prompt and late deliveries make a broker busy, and pending rows do not.
func TestBusyTopic(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	sentRows(e, `VALUES
		('before', 'k', 'delivered', 'x', 98, 99),
		('late', 'k', 'delivered', 'x', -9000, 101),
		('tracked', 'k', 'tracked', 'x', 102, NULL),
		('pending', 'k', 'pending', 'x', 106, NULL),
		('after', 'k', 'delivered', 'x', 200, 200)`)

	for _, tc := range []struct {
		broker string
		rows   int
		want   string
	}{{"broker-a", 2, "t"}, {"broker-a", 3, ""}, {"broker-b", 1, ""}} {
		got, err := e.Store.BusyTopics(t.Context(), []string{"broker-a", "broker-b"}, second(100), second(200), tc.rows)
		if got[tc.broker] != tc.want || err != nil {
			t.Errorf("%d rows of %s: got %q (%v), want %q", tc.rows, tc.broker, got, err, tc.want)
		}
	}
}

// Each replica asks at each heartbeat, so the cost must not grow with the traffic.
func TestBusyTopicReadsFewRows(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	sentRows(e, `SELECT n::text, 'k', 'delivered', 'x', n / 1000.0, n / 1000.0 FROM generate_series(1, 5000) AS n`)

	const entries = `SELECT sum(idx_tup_read)::int FROM pg_stat_user_indexes WHERE relname = 'transactions'`
	before := e.Statistic(entries)
	topics, err := e.Store.BusyTopics(t.Context(), []string{"broker-a"}, second(0), second(30), 100)
	if got := e.Statistic(entries) - before; got > 200 || topics["broker-a"] != "t" {
		t.Errorf("got %q (%v) from %d index entries, want t from at most 200", topics, err, got)
	}
}
