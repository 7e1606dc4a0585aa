package inbox_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
)

// receiveSQL receives $1 new messages. Cleanup runs at random, so tests use
// 2,000 or more: the chance that none of them cleans up is below 1e-17.
const receiveSQL = `SELECT count(txsvc_inbox.first_time('billing', 'orders', gen_random_uuid()::text))
	FROM generate_series(1, $1)`

func (s *session) receive(n int) {
	s.t.Helper()
	s.exec(receiveSQL, n)
}

// addOld adds n rows of the group "old" that have this age.
func (s *session) addOld(n int, age string) {
	s.t.Helper()
	s.exec(`INSERT INTO txsvc_inbox.messages
		SELECT 'old', 'orders', gen_random_uuid(), now() - $2::text::interval + i * interval '1 ms'
		FROM generate_series(1, $1) i`, n, age)
}

func (s *session) wantOld(want int) {
	s.t.Helper()
	if got := s.count("txsvc_inbox.messages WHERE consumer_group = 'old'"); got != want {
		s.t.Errorf("got %d old rows, want %d", got, want)
	}
}

// buffers returns the number of pages that a statement uses.
func (s *session) buffers(sql string) int {
	s.t.Helper()

	var plans []struct {
		Plan struct {
			Hit  int `json:"Shared Hit Blocks"`
			Read int `json:"Shared Read Blocks"`
		}
	}
	err := s.conn.QueryRow(s.t.Context(), "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) "+sql).Scan(&plans)
	if err != nil {
		s.t.Fatal(err)
	}

	return plans[0].Plan.Hit + plans[0].Plan.Read
}

func TestRetention(t *testing.T) {
	t.Parallel()
	s := setup(t)
	s.addOld(1200, "14 days 1 hour")
	s.addOld(7, "13 days 23 hours")

	s.exec("BEGIN; UPDATE txsvc_inbox.cleanup SET retention = NULL")
	s.receive(2000)
	s.wantOld(1207)
	s.exec("ROLLBACK")

	s.receive(2000)
	s.wantOld(7)

	s.exec("UPDATE txsvc_inbox.cleanup SET retention = '13 days'")
	s.receive(2000)
	s.wantOld(0)

	if got := s.count("txsvc_inbox.messages"); got != 4000 {
		t.Errorf("got %d rows, want 4000", got)
	}
}

// A transaction that cleans up holds nobody up, and its rollback leaves no row
// behind for good.
func TestCleanupWaitsForNobody(t *testing.T) {
	t.Parallel()
	s := setup(t)
	s.exec("SET lock_timeout = '1ms'")
	s.addOld(1200, "15 days")

	slow := s.begin(pgx.ReadCommitted)
	slow.receive(2000)
	slow.wantOld(0)

	s.receive(2000)
	s.wantOld(1200)

	slow.exec("ROLLBACK")
	s.receive(2000)
	s.wantOld(0)
}

func TestCleanupWithAnOldSnapshot(t *testing.T) {
	t.Parallel()

	for _, level := range isolationLevels {
		s := setup(t)
		s.addOld(1200, "15 days")

		late, early := s.begin(level), s.begin(level)
		early.receive(2000)
		early.exec("COMMIT")

		late.receive(2000)
		late.exec("COMMIT")

		s.wantOld(0)
		if got := s.count("txsvc_inbox.messages"); got != 4000 {
			t.Errorf("%s: got %d rows, want 4000", level, got)
		}
	}
}

// The statistics and the session's plans date from an empty table, and a
// snapshot keeps every deleted row.
func TestCleanupCostIsFlat(t *testing.T) {
	t.Parallel()
	s := setup(t)
	s.exec("ALTER TABLE txsvc_inbox.messages SET (autovacuum_enabled = off)")
	s.exec("VACUUM ANALYZE txsvc_inbox.messages, txsvc_inbox.cleanup")

	const cleanUp = "SELECT txsvc_inbox.delete_expired()"
	for range 10 {
		s.exec(cleanUp)
	}

	s.addOld(60_000, "15 days")
	s.begin(pgx.RepeatableRead)
	s.exec(cleanUp)
	first := s.buffers(cleanUp)

	for range 117 {
		s.exec(cleanUp)
	}
	last := s.buffers(cleanUp)
	s.wantOld(0)

	// Each small batch leaves an old version of the row in txsvc_inbox.cleanup.
	for range 1500 {
		s.addOld(1, "14 days 1 hour")
		s.exec(cleanUp)
	}
	idle := s.buffers(cleanUp)

	t.Logf("buffers: %d for the first batch, %d for the last, %d with nothing to delete", first, last, idle)
	if first > 1600 || last > first+20 || idle > 20 {
		t.Error("want at most 1600 for the first batch, 20 more for the last, and 20 with nothing to delete")
	}
}
