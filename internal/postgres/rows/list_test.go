package rows_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

var newYear = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// pages reads the whole list page by page. n is the number of pages.
func pages(t testing.TB, s *pgtest.Store, f txn.Filter, limit func() int) (items []*txn.Transaction, n int) {
	t.Helper()
	var after *txn.Position
	for n < 10_000 {
		most := limit()
		page, err := s.List(t.Context(), f, most, after)
		if err != nil {
			t.Fatalf("%+v: %v", f, err)
		}
		if len(page.Items) > most {
			t.Fatalf("got %d items, want at most %d", len(page.Items), most)
		}

		items = append(items, page.Items...)
		n++
		after = page.Next
		if after == nil {
			return items, n
		}
	}

	t.Fatalf("%+v: the list does not end", f)
	return nil, 0
}

func fixed(n int) func() int { return func() int { return n } }

// The last page says that it is the last, even if it is full, and an empty list
// has one page.
func TestListEnds(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	if items, n := pages(t, e.Store, txn.Filter{}, fixed(10)); len(items) != 0 || n != 1 {
		t.Errorf("got %d items on %d pages, want none on one", len(items), n)
	}

	pendingRows(e, 1, 20)
	if items, n := pages(t, e.Store, txn.Filter{}, fixed(10)); len(items) != 20 || n != 2 {
		t.Errorf("got %d items on %d pages, want 20 on 2", len(items), n)
	}

	e.Store.WalkRows(7) // each walk ends before the page is full
	if items, n := pages(t, e.Store, txn.Filter{Kind: "nobody's"}, fixed(10)); len(items) != 0 || n != 3 {
		t.Errorf("got %d items on %d pages, want none on 3", len(items), n)
	}
}

// A walk also ends after a time, and the next page continues from there.
func TestListTakesBoundedTime(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	pendingRows(e, 1, 300)
	e.Store.WalkFor(time.Microsecond)

	items, n := pages(t, e.Store, txn.Filter{Kind: "nobody's"}, fixed(49))
	if len(items) != 0 || n < 5 {
		t.Errorf("got %d items on %d pages, want none on six or so", len(items), n)
	}

	items, _ = pages(t, e.Store, txn.Filter{Kind: "orders"}, fixed(50))
	if len(items) != 300 {
		t.Errorf("got %d items, want all 300", len(items))
	}
}

// Long texts of a row are cut, so that a page stays small.
func TestListIsBounded(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	pendingRows(e, 1, 1)
	e.Exec(`UPDATE txsvc.transactions SET last_error = repeat('ä', 5000), result = to_json(repeat('x', 100000)),
			properties = jsonb_build_object('p', repeat('x', 30000))`)
	e.Exec(`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker,
		queue_id, selector, reason, uniq_key,
			commit_log_offset, queue_offset, created_at, decided_at, rejection)
		VALUES ('no', 'orders', 'rolled_back', 'none', 'k', 't', '', 'broker-a', 0, '', '', '', 0, 0,
			now() - interval '1 s', now(), json_build_object('message', repeat('ä', 1000000), 'sqlstate', 'P0001'))`)

	items, _ := pages(t, e.Store, txn.Filter{}, fixed(10))
	if len(items) != 2 {
		t.Fatalf("got %+v", items)
	}
	if first := items[0]; len(first.PendingReason) != 2000 || first.Result != nil || first.Properties != nil {
		t.Fatalf("got %+v", items)
	}
	if r := items[1].Rejection; r == nil || r.SQLState != "P0001" || r.Message != strings.Repeat("ä", 1000)+"…" {
		t.Errorf("got the rejection %+v", r)
	}
}

func TestCursorKey(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	one, err := e.Store.CursorKey(t.Context())
	if err != nil || len(one) != 32 {
		t.Fatalf("got %d bytes, %v", len(one), err)
	}

	if two, err := e.NewReplicaStore().CursorKey(t.Context()); err != nil || string(one) != string(two) {
		t.Errorf("another replica has another key, %v", err)
	}
}

// parked inserts the parked rows "p-<first>" … "p-<last>", each a second
// younger than the previous one. Every fifth is ordered.
func parked(e *pgtest.Env, first, last int) {
	e.T.Helper()
	e.Exec(`INSERT INTO txsvc.transactions (id, kind, state, delivery, shard_key, topic, tag, broker,
		queue_id, selector, reason, uniq_key,
			commit_log_offset, queue_offset, body, created_at, decided_at, lease_until, last_error, outbox,
			ordered, seq)
		SELECT 'p-' || n, CASE WHEN n % 2 = 0 THEN 'even' ELSE 'odd' END, 'committed', 'pending', 'k', 't',
			'', 'broker-a', 0, '', '', n::text, -1, -1, '{}',
			$3::timestamptz + n * interval '1 s', now(), 'infinity', 'too large', n % 3 = 0, n % 5 = 0, n
		FROM generate_series($1::int, $2::int) AS n`, first, last, newYear)
}

func redeliver(t testing.TB, s *pgtest.Store, r txn.Redelivery) (ids string, more bool) {
	t.Helper()
	done, waiting, err := s.RedeliverMany(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	if len(done.IDs) > 0 != (len(waiting) > 0) {
		t.Errorf("%d ids wait at %d places", len(done.IDs), len(waiting))
	}
	return strings.Join(done.IDs, " "), done.More
}

func TestRedeliverMany(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	pendingRows(e, 1, 5) // not parked, so they are tried anyway
	parked(e, 1, 10)
	const due = `txsvc.transactions WHERE id LIKE 'p-%' AND lease_until <= clock_timestamp() AND last_error IS NULL`

	for name, tc := range map[string]struct {
		ask  txn.Redelivery
		want string
		more bool
	}{
		"a few":  {txn.Redelivery{Limit: 3, DryRun: true}, "p-1 p-2 p-3", true},
		"all":    {txn.Redelivery{Limit: 10, DryRun: true}, "p-1 p-2 p-3 p-4 p-5 p-6 p-7 p-8 p-9 p-10", false},
		"a kind": {txn.Redelivery{Limit: 3, DryRun: true, Filter: txn.Filter{Kind: "even"}}, "p-2 p-4 p-6", true},
		"a time": {
			txn.Redelivery{
				Limit:  3,
				DryRun: true,
				Filter: txn.Filter{CreatedAfter: newYear.Add(8 * time.Second), CreatedBefore: newYear.Add(time.Hour)},
			},
			"p-9 p-10",
			false,
		},
		"nobody's": {txn.Redelivery{Limit: 3, DryRun: true, Filter: txn.Filter{ShardKey: "x"}}, "", false},
		"not to see": {
			txn.Redelivery{Limit: 3, DryRun: true, Filter: txn.Filter{Topics: []string{"others"}}},
			"",
			false,
		},
		"others' kind": {
			txn.Redelivery{Limit: 9, DryRun: true, Filter: txn.Filter{Kinds: []string{"odd"}}},
			"p-1 p-3 p-5 p-7 p-9",
			false,
		},
	} {
		if got, more := redeliver(t, e.Store, tc.ask); got != tc.want || more != tc.more {
			t.Errorf("%s: got %s, more: %t, want %s, %t", name, got, more, tc.want, tc.more)
		}
	}
	if n := e.Count(due) + e.Count(`txsvc.history`); n != 0 {
		t.Errorf("counting did something to %d rows", n)
	}

	ask := txn.Redelivery{Limit: 4, Filter: txn.Filter{Kind: "odd"}, By: "ops", Reason: "larger now"}
	if got, more := redeliver(t, e.Store, ask); got != "p-1 p-3 p-5 p-7" || !more {
		t.Errorf("got %s, more: %t", got, more)
	}
	if n := e.Count(due); n != 4 {
		t.Errorf("%d rows are due, want 4", n)
	}

	if got, more := redeliver(t, e.Store, ask); got != "p-9" || more {
		t.Errorf("again: got %s, more: %t", got, more)
	}

	events, err := e.Store.History(t.Context(), "p-9")
	if err != nil || len(events) != 1 {
		t.Errorf("got the history %+v, %v", events, err)
	} else if got := events[0]; got.Kind != txn.EventRedelivered || got.By != "ops" || got.Detail != "larger now" {
		t.Errorf("got the history %+v, %v", events, err)
	}
	if n := e.Count(`txsvc.history`); n != 5 {
		t.Errorf("there are %d events, want 5", n)
	}
}

// The filter finds parked rows behind any number of newer ones, and one call
// takes more of them than one statement does.
func TestAllParked(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	pendingRows(e, 1, 300)
	parked(e, 1, 2500)
	e.Store.WalkRows(250)

	for isParked, want := range map[bool]int{true: 2500, false: 300} {
		items, n := pages(t, e.Store, txn.Filter{Parked: &isParked}, func() int { return 200 })
		hasOthers := slices.ContainsFunc(items, func(item *txn.Transaction) bool { return item.Parked != isParked })
		hasWrongPages := isParked && n != 13
		if len(items) != want || hasWrongPages || hasOthers {
			t.Errorf("parked=%t: got %d items in %d pages, want %d of that sort", isParked, len(items), n, want)
		}
	}

	for _, dry := range []bool{true, false} {
		done, _, err := e.Store.RedeliverMany(t.Context(), txn.Redelivery{Limit: txn.MaxRedelivered, DryRun: dry})
		if err != nil || len(done.IDs) != 2500 || done.More {
			t.Errorf("dry run %t: got %d ids, more: %t, %v, want all 2500", dry, len(done.IDs), done.More, err)
		}
	}
	if n := e.Count(`txsvc.transactions WHERE lease_until = 'infinity'`); n != 0 {
		t.Errorf("%d rows are still parked", n)
	}
}

// Concurrent calls of RedeliverMany split the parked rows among themselves:
// each skips the rows that another one makes due.
func TestRedeliverManyAtOnce(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	parked(e, 1, 300)
	replica := e.NewReplicaStore()

	var all errgroup.Group
	var asked [6]txn.Redelivered
	for i := range asked {
		all.Go(func() (err error) {
			s := e.Store
			if i%2 == 1 {
				s = replica
			}
			asked[i], _, err = s.RedeliverMany(t.Context(), txn.Redelivery{Limit: 40})
			return err
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}

	seen := make(map[string]int)
	for _, done := range asked {
		for _, id := range done.IDs {
			seen[id]++
		}
	}
	for id, n := range seen {
		if n > 1 {
			t.Errorf("%s was counted %d times", id, n)
		}
	}

	if n := e.Count(`txsvc.transactions WHERE lease_until <= now()`); n != len(seen) || n == 0 {
		t.Errorf("%d rows are due, and %d were counted", n, len(seen))
	}
	if n := e.Count(`txsvc.history`); n != len(seen) {
		t.Errorf("there are %d events, want %d", n, len(seen))
	}
}
