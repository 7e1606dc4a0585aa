package leases_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

func TestClaimKeys(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change string // SQL that changes the rows k1-1 … k1-4, k2-1 … k2-4
		limit  int
		want   string
	}{
		"all":     {`SELECT`, 10, "k1-1 k1-2 k1-3 k1-4 k2-1 k2-2 k2-3 k2-4"},
		"limited": {`SELECT`, 2, "k1-1 k1-2 k2-1 k2-2"},
		"head is worked on": {
			`UPDATE txsvc.transactions SET lease_until = now() + interval '1 h' WHERE id = 'k1-1'`,
			10,
			"k2-1 k2-2 k2-3 k2-4",
		},
		"head is put aside": {
			`UPDATE txsvc.transactions SET lease_until = 'infinity' WHERE id = 'k1-1'`,
			10,
			"k2-1 k2-2 k2-3 k2-4",
		},
		"follower is worked on": {
			`UPDATE txsvc.transactions SET lease_until = now() + interval '1 h' WHERE id = 'k1-3'`,
			10,
			"k1-1 k1-2 k2-1 k2-2 k2-3 k2-4",
		},
		"head is delivered": {
			`UPDATE txsvc.transactions SET delivery = 'delivered', delivered_at = now(), lease_until = NULL WHERE id = 'k1-1'`,
			10,
			"k1-2 k1-3 k1-4 k2-1 k2-2 k2-3 k2-4",
		},
		"broker is away": {
			`UPDATE txsvc.transactions SET broker = 'broker-b' WHERE id IN ('k1-1', 'k2-3')`,
			10,
			"k2-1 k2-2",
		},
		"large bodies": {
			`UPDATE txsvc.transactions SET body = repeat('x', 5 << 20)::bytea WHERE shard_key = 'k1'`,
			10,
			"k1-1 k1-2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := setup(t)
			e.standing(4, 2)
			e.Exec(tc.change)

			if got := inOrder(e.claimKeys(tc.limit, "k1", "k2", "k3")); got != tc.want {
				t.Errorf("got %s, want %s", got, tc.want)
			}
			if got := inOrder(e.claimKeys(10, "k1")); strings.HasPrefix(got, "k1-1") {
				t.Errorf("claimed twice: %s", got)
			}
		})
	}
}

// ClaimKeys stops at a row that another session has locked, and claims no
// later row of that key.
func TestClaimKeysStopsAtALockedRow(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.standing(4, 1)

	unlock := e.Lock(`SELECT FROM txsvc.transactions WHERE id = 'k1-3' FOR UPDATE`)
	if got := inOrder(e.claimKeys(10, "k1")); got != "k1-1 k1-2" {
		t.Errorf("got %s, want the two before the locked row", got)
	}

	unlock()
	if got := inOrder(e.claimKeys(10, "k1")); got != "" {
		t.Errorf("got %s, although the head is worked on", got)
	}
}

// Many processes claim and deliver keys at once. Each row is delivered once
// and in order.
func TestClaimersKeepTheOrder(t *testing.T) {
	t.Parallel()
	const rows, keys = 200, 3
	e := setup(t)
	e.standing(rows, keys)

	var mu sync.Mutex
	delivered := make(map[string][]int64)
	var wg sync.WaitGroup
	for range 6 {
		wg.Go(func() {
			for {
				claims, err := e.Store.ClaimKeys(context.Background(), "t", []string{"k1", "k2", "k3"}, brokers, 5)
				if err != nil {
					t.Error(err)
					return
				}

				mu.Lock()
				for _, c := range claims {
					delivered[c.Message.ShardKey] = append(delivered[c.Message.ShardKey], c.Seq)
					e.Store.MarkDelivered(c.Lease.ID, time.Now(), true)
				}
				done := len(delivered["k1"])+len(delivered["k2"])+len(delivered["k3"]) >= rows*keys
				mu.Unlock()

				if err := e.Store.FlushMarks(context.Background()); err != nil {
					t.Error(err)
				}
				if done {
					return
				}
			}
		})
	}
	wg.Wait()

	for key, seqs := range delivered {
		if !slices.IsSorted(seqs) || len(seqs) != rows {
			t.Errorf("%s: %d rows were delivered, in order: %t", key, len(seqs), slices.IsSorted(seqs))
		}
	}
}

// The claim of a check-back skips a row while an earlier one of its key is pending.
func TestClaimOneOfAKey(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.standing(2, 1)
	claim := func() bool {
		t.Helper()
		_, ok, err := e.Store.ClaimOne(t.Context(), "k1-2", "1-2")
		if err != nil {
			t.Fatal(err)
		}
		return ok
	}

	if claim() {
		t.Error("claimed before the one before it")
	}

	e.Exec(`UPDATE txsvc.transactions SET delivery = 'delivered', delivered_at = now(), lease_until = NULL WHERE id = 'k1-1'`)
	if !claim() {
		t.Error("not claimed, although it is the head")
	}
}

func TestKeyHeads(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.standing(3, 5)
	e.Exec(`UPDATE txsvc.transactions SET lease_until = 'infinity' WHERE id = 'k2-1';
		UPDATE txsvc.transactions SET lease_until = now() + interval '1 h' WHERE id = 'k3-2';
		UPDATE txsvc.transactions SET broker = 'broker-b' WHERE id = 'k4-1';
		UPDATE txsvc.transactions SET decided_at = now() + interval '1 h';
		UPDATE txsvc.transactions SET decided_at = now() - interval '2 s' WHERE id IN ('k2-1', 'k5-1')`)
	all := []txn.KeyHead{
		{ShardKey: "k1", Due: true},
		{ShardKey: "k2", Late: true},
		{ShardKey: "k3", Due: true},
		{ShardKey: "k4"},
		{ShardKey: "k5", Due: true, Late: true},
	}

	for _, tc := range []struct {
		after string
		limit int
		want  []txn.KeyHead
	}{
		{"", 10, all},
		{"", 2, all[:2]},
		{"k2", 2, all[2:4]},
		{"k4", 2, all[4:]},
		{"k5", 2, nil},
	} {
		got, err := e.Store.KeyHeads(t.Context(), "t", tc.after, brokers, tc.limit)
		if err != nil || !slices.Equal(got, tc.want) {
			t.Errorf("after %q: got %v, %v, want %v", tc.after, got, err, tc.want)
		}
	}
}

func TestGroups(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.Exec(insertPending, 20, 0, 4, false)
	e.standing(20, 4)
	e.Exec(`UPDATE txsvc.transactions SET topic = 'u' WHERE shard_key IN ('k2', 'k3');
		UPDATE txsvc.transactions SET broker = 'broker-b' WHERE shard_key = 'k3';
		UPDATE txsvc.transactions SET topic = 'gone', delivery = 'delivered', delivered_at = now(), lease_until = NULL
			WHERE shard_key = 'k4'`)

	got, err := e.Store.Groups(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := []txn.Group{
		{Broker: "broker-a", Topic: "t"}, {Broker: "broker-a", Topic: "u"},
		{Broker: "broker-b", Topic: "u"}, {Topic: "t"}, {Topic: "u"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("groups (-want +got):\n%s", diff)
	}

	e.Exec(`UPDATE txsvc.transactions SET outbox = false WHERE id = 'o1-1'`)
	if got, err := e.Store.Groups(t.Context()); err != nil || !cmp.Equal(got, append(want, txn.Group{})) {
		t.Errorf("with a due half message: got %v, %v, want the zero group, too", got, err)
	}
}

// A due row makes no replica search the topics whose rows are all on their way.
func TestDueRowWakesOnlyItsTopic(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.standing(1, 3)

	// The rows of "new" stay new, however long the test takes.
	e.Exec(`UPDATE txsvc.transactions SET topic = 'new', decided_at = now() + interval '1 h',
			lease_until = now() + interval '2 h', attempts = 1 WHERE shard_key = 'k2';
		UPDATE txsvc.transactions SET topic = 'late', decided_at = now() - interval '1 s',
			lease_until = now() + interval '2 h', attempts = 1 WHERE shard_key = 'k3'`)

	want := []txn.Group{{Topic: "late"}, {Topic: "t"}}
	if got, err := e.Store.Groups(t.Context()); err != nil || !slices.Equal(got, want) {
		t.Errorf("got the groups %v, %v, want %v", got, err, want)
	}
}

// Polls leave a new row of the ordered outbox to its writer, but no other row.
func TestWriterHasAHeadStart(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct {
		change string
		want   []txn.Group
	}{
		"new":       {`attempts = 0`, nil},
		"left over": {`lease_until = now() - interval '300 ms'`, []txn.Group{{Topic: "t"}}},
		"retried":   {`attempts = 1`, []txn.Group{{Topic: "t"}}},
		"unordered": {`ordered = false, seq = NULL`, []txn.Group{{Broker: "broker-a", Topic: "t"}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := setup(t)
			e.standing(1, 1)

			// A try counts only if it ends within the head start.
			await.True(t, pgtest.Patience, "the poll's result", func() bool {
				began := time.Now()
				e.Exec(`UPDATE txsvc.transactions SET lease_until = now()`)
				e.Exec(`UPDATE txsvc.transactions SET ` + tc.change)

				got, err := e.Store.Groups(t.Context())
				if time.Since(began) > 200*time.Millisecond {
					return false
				}

				if err != nil || !slices.Equal(got, tc.want) {
					t.Errorf("got the groups %v, %v, want %v", got, err, tc.want)
				}
				return true
			})
		})
	}
}

// A claim has no gap, although another statement changes the first rows of the
// key at the same moment. With a gap, later messages would overtake them.
func TestClaimKeysBesideUpdate(t *testing.T) {
	t.Parallel()

	e := env{pgtest.NewWithJoinFault(t)}
	e.standing(4, 2500) // the other keys make PostgreSQL use the index on id
	e.Exec(`ANALYZE txsvc.transactions`)

	const setReason = `UPDATE txsvc.transactions SET last_error = 'waiting' WHERE id IN ('k1-1', 'k1-2', 'k1-3')`
	var claims []txn.Claim
	e.Interleave(setReason, func() (err error) {
		claims, err = e.Store.ClaimKeys(t.Context(), "t", []string{"k1"}, brokers, 10)
		return err
	})

	if got, want := inOrder(claims), "k1-1 k1-2 k1-3 k1-4"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
