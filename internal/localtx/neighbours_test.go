package localtx_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// At a level with one snapshot, an ordered kind asks for earlier rows after its
// COMMIT. That must not undo the reset of its session.
func TestOrderedKindLeavesNoVariable(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithProgram("login", pgtest.SQL(t, `SELECT login(@id) AS before`)),
		pgtest.WithTables(pgtest.SetDefault(`default_transaction_isolation = 'repeatable read'`)+`
			CREATE FUNCTION login(who text, OUT before text) LANGUAGE plpgsql AS $$ BEGIN
				before := coalesce(current_setting('app.customer', true), '');
				PERFORM set_config('app.customer', who, false);
			END $$`))

	for i := range 10 {
		a := pgtest.Attempt("login", fmt.Sprint("customer-", i), `{}`)
		a.Kind.Ordered = true

		o := e.Commit(a)[0]
		if got := string(o.Transaction.Result); got != `{"before":""}` || !o.Head {
			t.Errorf("request %d: got %s and head %t, want no customer, and the head of its key", i, got, o.Head)
		}
	}
}

// A kind that waits for a table gets nearly all connections, and another kind
// still commits.
func TestLockedKindLeavesConnections(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithTables(notes), pgtest.WithURL(func(url string) string {
		return url + "&pool_max_conns=16"
	}),
		pgtest.WithProgram("locked", pgtest.SQL(t, `INSERT INTO notes VALUES (@id)`)),
		pgtest.WithProgram("free", pgtest.SQL(t, `SELECT 1`)))
	release := e.Lock(`LOCK TABLE notes`)

	var waiting []<-chan txn.Outcome
	for i := range 40 {
		a := pgtest.Attempt("locked", fmt.Sprint("locked-", i), `{}`)
		a.Kind.Batch = false
		waiting = append(waiting, e.RunInBackground(a))
	}
	e.AwaitWaiters(13)

	late := pgtest.Attempt("locked", "late", `{}`)
	late.Kind.Batch = false
	late.Kind.Timeout = 100 * time.Millisecond
	refused := pgtest.Wait(t, "one more of the locked kind", e.RunInBackground(late))
	if !strings.Contains(fmt.Sprint(refused.Err), "all connections") {
		t.Errorf("got %v, want it to say that all connections are in use", refused.Err)
	}

	for i := range 20 {
		e.Commit(pgtest.Attempt("free", fmt.Sprint("free-", i), `{}`))
	}

	release()
	for _, outcome := range waiting {
		pgtest.WantKind(t, pgtest.Wait(t, "the locked kind", outcome), txn.OutcomeCommitted)
	}
}

// Requests with the same ordered keys in different orders neither deadlock nor
// conflict. A sequence counts the runs, because it is not rolled back.
func TestFurtherKeysAreTakenInOrder(t *testing.T) {
	t.Parallel()
	const clients, each = 8, 10
	perItem := func(root string) txn.MessageRule {
		return txn.MessageRule{Topic: "lines", Each: root + "/items", ShardKey: "/item", Body: "/item"}
	}

	for name, tc := range map[string]struct {
		level   string
		ordered bool
		rules   []txn.MessageRule
	}{
		"a body from the result": {
			"read committed",
			false,
			[]txn.MessageRule{perItem("/payload"), {Topic: "plain", ShardKey: "k", Body: "/result"}},
		},
		"keys from the result": {"read committed", false, []txn.MessageRule{perItem("/result")}},
		"an ordered kind":      {"repeatable read", true, []txn.MessageRule{perItem("/payload")}},
		"serializable": {
			"serializable",
			false,
			[]txn.MessageRule{{Topic: "plain", Each: "/payload/items", ShardKey: "/item", Body: "/item"}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			tables := pgtest.SetDefault(`default_transaction_isolation = '`+tc.level+`'`) + `CREATE SEQUENCE runs`
			e := newPublishing(t, pgtest.WithTables(tables),
				pgtest.WithProgram("order", pgtest.SQL(t,
					`SELECT nextval('runs') AS run, @payload->'items' AS items, pg_sleep(0.002)::text`)))

			for round := range each {
				var outcomes []<-chan txn.Outcome
				for client := range clients {
					payload, _ := json.Marshal(map[string][]int{"items": rand.Perm(10)}) // cannot fail
					a := withMessages(t, pgtest.Attempt("order", fmt.Sprint(round, "-", client), string(payload)),
						tc.rules...)
					a.Kind.Ordered = tc.ordered
					a.Kind.Batch = false
					outcomes = append(outcomes, e.RunInBackground(a))
				}

				for _, outcome := range outcomes {
					o := pgtest.Wait(t, "an order", outcome)
					pgtest.WantKind(t, o, txn.OutcomeCommitted)
					if got, want := len(o.Transaction.Further), 9+len(tc.rules); got != want {
						t.Fatalf("got %d further messages, want %d", got, want)
					}
				}
			}

			if got := pgtest.Value[int](e, `SELECT last_value FROM runs`); got != clients*each {
				t.Errorf("got %d runs, want %d", got, clients*each)
			}
		})
	}
}

// A session that has prepared its statements stops committing at the moment when
// a restore drops the primary key.
func TestNoRowWithoutPrimaryKey(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t, pgtest.WithProgram("free", pgtest.SQL(t, `SELECT 1`)))
	for i := range 10 {
		e.Commit(pgtest.Attempt("free", fmt.Sprint(i), `{}`))
	}

	e.Exec(`ALTER TABLE txsvc.transactions DROP CONSTRAINT transactions_pkey`)
	e.Store.Run(t.Context(), pgtest.Attempt("free", "1", `{}`))

	if got := e.Count(`txsvc.transactions`); got != 10 {
		t.Errorf("got %d rows, want 10", got)
	}
}

// Lists and GET read only the further messages that they show. The test counts
// index entries, because an index in another collation is read as a whole.
func TestFurtherMessagesAreFoundByIndex(t *testing.T) {
	t.Parallel()
	const parents, each = 20, 100
	e := newPublishing(t, pgtest.WithProgram("many",
		pgtest.SQL(t, `SELECT count(txsvc.publish('plain', 'k', 'x')) FROM generate_series(1, 100)`)))
	for i := range parents {
		e.Commit(pgtest.Attempt("many", fmt.Sprint(i), `{}`))
	}

	page, err := e.Store.List(t.Context(), txn.Filter{Kind: "many"}, parents, nil)
	if err != nil || len(page.Items) != parents {
		t.Fatalf("got %d transactions (%v), want %d", len(page.Items), err, parents)
	}
	for i := range parents {
		e.Find(fmt.Sprint(i))
	}

	got := e.Statistic(`SELECT idx_tup_read FROM pg_stat_user_indexes WHERE indexrelname = 'published_parent'`)
	if limit := 5 * parents * each; got == 0 || got > limit {
		t.Errorf("got %d index entries read, want at most %d", got, limit)
	}
}
