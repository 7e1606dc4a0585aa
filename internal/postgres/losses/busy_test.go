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

// Each replica asks at each heartbeat, so a row must cost far less than a page, also
// if the rows of one moment are spread over the table.
func TestBusyTopicReadsFewPages(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	sentRows(e, `SELECT n::text, 'k', 'delivered', 'x', at, at
		FROM generate_series(1, 20000) AS n, LATERAL (SELECT n % 200 / 10.0 + n / 1e6) AS t (at)`)

	const pages = `SELECT heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read
		FROM pg_statio_user_tables WHERE relname = 'transactions'`
	before := e.Statistic(pages)
	topics, err := e.Store.BusyTopics(t.Context(), []string{"broker-a"}, second(0), second(30), 1000)
	if got := e.Statistic(pages) - before; got > 250 || topics["broker-a"] != "t" {
		t.Errorf("got %q (%v) from %d pages, want t from at most 250", topics, err, got)
	}
}
