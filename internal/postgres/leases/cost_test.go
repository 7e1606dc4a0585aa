package leases_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// quietHour leaves the statistics of a table in which no row is pending.
func (e env) quietHour() {
	e.T.Helper()

	e.Exec(insertPending, 1, 10_000, 12_000, true)
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'delivered', delivered_at = now(), lease_until = NULL`)
	e.Exec(`VACUUM ANALYZE txsvc.transactions`)
}

// readsOf returns how many rows and index entries of the table do reads.
func (e env) readsOf(do func()) int {
	e.T.Helper()

	const reads = `SELECT (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relname = 'transactions')
		+ (SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'transactions')`
	before := e.Statistic(reads)
	do()

	return e.Statistic(reads) - before
}

// A late message costs a few rows, whatever the backlog and the statistics are.
func TestRowsReadPerLateMessage(t *testing.T) {
	t.Parallel()

	for _, statistics := range []string{"none", "quiet hour", "backlog"} {
		for _, perKey := range []int{100, 1000} {
			t.Run(fmt.Sprint(statistics, " ", perKey), func(t *testing.T) {
				t.Parallel()
				e := setup(t)
				e.Exec(`ALTER TABLE txsvc.transactions SET (autovacuum_enabled = false)`)
				if statistics == "quiet hour" {
					e.quietHour()
				}

				// The oldest rows are of another topic, and the key k4 is blocked.
				e.Exec(strings.Replace(insertPending, "'t'", "'other'", 1), perKey, 20, 22, false)
				e.Exec(insertPending, perKey, 10, 12, false)
				e.standing(perKey, 4)
				e.Exec(`UPDATE txsvc.transactions SET lease_until = 'infinity' WHERE id = 'k4-1'`)
				if statistics == "backlog" {
					e.Exec(`ANALYZE txsvc.transactions`)
				}

				e.checkReads()
			})
		}
	}
}

func (e env) checkReads() {
	const (
		messages      = 40
		maxPerMessage = 6
	)

	var resent []string
	for i := range messages {
		resent = append(resent, fmt.Sprint("k3-", i+1))
	}

	ctx := e.T.Context()
	for name, claim := range map[string]func() ([]txn.Claim, error){
		"outbox": func() ([]txn.Claim, error) { return e.Store.ClaimOutbox(ctx, "broker-a", "t", messages) },
		"lines": func() ([]txn.Claim, error) {
			return e.Store.ClaimKeys(ctx, "t", []string{"k1", "k2"}, brokers, messages/2)
		},
		"resent": func() ([]txn.Claim, error) { return e.Store.ClaimResent(ctx, "broker-a", resent) },
	} {
		reads := e.readsOf(func() {
			claims, err := claim()
			for _, c := range claims {
				e.Store.MarkDelivered(c.Lease.ID, time.Now(), c.Ordered)
			}
			if err = errors.Join(err, e.Store.FlushMarks(ctx)); err != nil || len(claims) != messages {
				e.T.Fatalf("%s: got %d claims, %v, want %d", name, len(claims), err, messages)
			}
		})
		if reads > maxPerMessage*messages {
			e.T.Errorf("%s: got %d reads for %d messages, want at most %d each", name, reads, messages, maxPerMessage)
		}
	}

	reads := e.readsOf(func() {
		claims := e.claimKeys(1000, "k4")
		if _, ok, err := e.Store.ClaimOne(ctx, "k4-50", "4-50"); ok || err != nil || len(claims) > 0 {
			e.T.Errorf("got %d claims, %t, %v, want nothing claimed of a blocked key", len(claims), ok, err)
		}
	})
	if reads > maxPerMessage {
		e.T.Errorf("got %d reads for a blocked key, want at most %d", reads, maxPerMessage)
	}
}
