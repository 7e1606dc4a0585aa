package published_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/postgres/published"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// bodies returns the bodies of the messages, in their order.
func bodies(all []txn.Publication) (list []string) {
	for _, p := range all {
		list = append(list, string(p.Message.Body))
	}
	return list
}

// finish stores the result of sending messages.
func finish(e *pgtest.Env, s *pgtest.Store, topic string, sent []txn.Publication, moved ...txn.Moved) {
	e.T.Helper()
	if err := s.FinishPublished(e.T.Context(), []string{topic}, sent, time.Now(), moved); err != nil {
		e.T.Fatal(err)
	}
}

// TestOneProcessSends: while one process sends messages of a topic, no other
// process gets any. Afterwards, others get the rest.
func TestOneProcessSends(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	other := e.NewReplicaStore()
	publish(e, `'plain', 'k', '1'`)
	publish(e, `'plain', 'k', '2'`)
	publish(e, `'lines', 'k', '3'`)

	taken := take(e, "plain")
	for topic, want := range map[string]int{"plain": 0, "lines": 1} {
		if got, err := takeFrom(e, other, topic, 10, toFirstQueue); err != nil || len(got) != want {
			t.Errorf("%s: the other process got %q, %v, want %d", topic, bodies(got), err, want)
		}
	}

	finish(e, e.Store, "plain", taken[:1])
	got, err := takeFrom(e, other, "plain", 10, toFirstQueue)
	if diff := cmp.Diff([]string{"2"}, bodies(got)); diff != "" || err != nil {
		t.Errorf("what was left (-want +got):\n%s%v", diff, err)
	}
}

// TestLateCommit: a message from a long transaction is not skipped, although
// later ones were already sent.
func TestLateCommit(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	long, err := e.Side.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := long.Exec(t.Context(), `SELECT txsvc.publish('plain', 'k', 'late')`); err != nil {
		t.Fatal(err)
	}

	publish(e, `'plain', 'k', 'early'`)
	taken := take(e, "plain")
	finish(e, e.Store, "plain", taken)

	if err := long.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([][]string{{"early"}, {"late"}},
		[][]string{bodies(taken), bodies(take(e, "plain"))}); diff != "" {
		t.Errorf("what was taken, and then (-want +got):\n%s", diff)
	}
}

// TestAdopted: the messages that a dead process was sending may be visible.
// They become pending transactions, and their next holder looks for them first.
func TestAdopted(t *testing.T) {
	t.Parallel()
	e := newEnv(t, pgtest.WithTiming(pgtest.Quick))
	ids := []string{publish(e, `'plain', 'k', '1', tag => 't'`), publish(e, `'plain', 'k', '2', id => 'chosen'`)}
	e.Exec(`UPDATE txsvc.published SET parent = 'order-1'`)
	take(e, "plain")
	later := publish(e, `'plain', 'k', '3'`)

	other := e.NewReplicaStore(pgtest.WithTiming(pgtest.Quick))
	adopted := int64(0)
	await.Success(t, pgtest.Patience, func() error {
		n, err := other.AdoptPublished(t.Context())
		adopted += n
		if err != nil || adopted > 0 {
			return err
		}
		return txn.ErrNotFound
	})
	if adopted != 2 {
		t.Errorf("got %d adopted messages, want 2", adopted)
	}

	claims, err := other.ClaimOutbox(t.Context(), "broker-a", "plain", 10)
	if err != nil {
		t.Fatal(err)
	}
	if len(claims) != 2 {
		t.Fatalf("got %d claims, want those of %v", len(claims), ids)
	}
	for _, c := range claims {
		m := c.Message
		hasContent := len(m.Body) == 1 && m.Kind == txn.PublishKind && m.Parent == "order-1"
		if c.Attempts != 2 || m.Queue.Broker != "broker-a" || !hasContent {
			t.Errorf("got the claim %+v", c)
		}
	}

	got, err := takeFrom(e, other, "plain", 10, toFirstQueue)
	if err != nil || len(got) != 1 || got[0].Message.TxID != later {
		t.Errorf("got %q, %v, want the message that nobody was sending", bodies(got), err)
	}

	finish(e, e.Store, "plain", nil) // the process was taken for dead, and cannot change anything any more
	if again, err := takeFrom(e, e.Store, "plain", 10, toFirstQueue); err != nil || len(again) > 0 {
		t.Errorf("got %q, %v, while another process sends", bodies(again), err)
	}
}

// TestShown: clients see a message as a pending transaction, and later as a
// delivered or parked one.
func TestShown(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.CommitOrders("a-kinds")
	id := publish(e, `'plain', 'k', '1', tag => 't', properties => '{"p": "q"}'`)
	parked := publish(e, `'lines', 'k', '2'`)
	chosen := publish(e, `'plain', 'k', '3', id => 'chosen'`)

	got := e.Find(id)
	hasContent := got.Kind == txn.PublishKind && got.Tag == "t" && got.Properties["p"] == "q"
	if got.Delivery != txn.DeliveryPending || !hasContent || got.Route.Queue.Broker != "" {
		t.Errorf("while it waits: got %+v", got)
	}

	pending, err := e.Store.Pending(t.Context())
	if err != nil || pending.Count != 4 {
		t.Errorf("%+v are pending, %v, want 4", pending, err)
	}
	listed := func() (list []string) {
		var after *txn.Position
		for {
			page, err := e.Store.List(t.Context(), txn.Filter{}, 1, after)
			if err != nil {
				t.Fatal(err)
			}
			for _, item := range page.Items {
				list = append(list, item.ID)
			}
			after = page.Next
			if after == nil {
				return list
			}
		}
	}

	all := []string{chosen, parked, id, "a-kinds"}
	if diff := cmp.Diff(all, listed()); diff != "" {
		t.Errorf("list (-want +got):\n%s", diff)
	}

	finish(e, e.Store, "plain", take(e, "plain"))
	finish(e, e.Store, "lines", nil, txn.Moved{Publication: take(e, "lines")[0], Parked: true, Reason: "too large"})
	if diff := cmp.Diff(all, listed()); diff != "" {
		t.Errorf("list afterwards (-want +got):\n%s", diff)
	}
	for id, want := range map[string]txn.Delivery{
		id:     txn.DeliveryDelivered,
		chosen: txn.DeliveryDelivered,
		parked: txn.DeliveryPending,
	} {
		if got := e.Find(id); got.Delivery != want || got.Route.Reason != "the first" || got.Parked != (id == parked) {
			t.Errorf("afterwards: got %+v", got)
		}
	}

	if got, err := e.Store.Redeliver(t.Context(), parked, "ops"); err != nil || got.Parked {
		t.Errorf("redelivered: got %+v, %v", got, err)
	}
}

// TestWithoutQueue: a message is parked if its selector finds no queue, and
// later messages of its key wait. After a redelivery, its queue is chosen
// again, and it keeps its sequence number.
func TestWithoutQueue(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	first := publish(e, `'lines', 'k', '1', selector_arg => '"lane"'`)
	second := publish(e, `'lines', 'k', '2'`)
	publish(e, `'plain', 'k', '3'`)

	for topic, parked := range map[string]string{"lines": first, "plain": ""} {
		taken, err := takeFrom(e, e.Store, topic, 10, func(all []txn.Publication) {
			toFirstQueue(all)
			all[0].Route = txn.Route{}
			all[0].Message.Queue = txn.Queue{}
			all[0].Refused = "no queue"
		})
		if err != nil {
			t.Fatal(err)
		}

		moved := []txn.Moved{{Publication: taken[0], Parked: true, Reason: taken[0].Refused}}
		for _, p := range taken[1:] {
			moved = append(moved, txn.Moved{Publication: p})
		}
		finish(e, e.Store, topic, nil, moved...)
		got := e.Find(taken[0].Message.TxID)
		hasOtherID := parked != "" && got.ID != parked
		if !got.Parked || got.PendingReason != "no queue" || hasOtherID {
			t.Errorf("parked: got %+v", got)
		}
	}

	if got := e.Find(second).Blocker; got == nil || got.ID != first || !got.Parked {
		t.Errorf("behind the parked one: got %+v, want it named", got)
	}

	if _, err := e.Store.Redeliver(t.Context(), first, "ops"); err != nil {
		t.Fatal(err)
	}
	if _, _, err := e.Store.RedeliverMany(t.Context(), txn.Redelivery{Limit: 10}); err != nil {
		t.Fatal(err)
	}
	if claims, err := e.Store.ClaimKeys(t.Context(), "lines", []string{"k"}, []string{"broker-a"}, 10); err != nil ||
		len(claims) > 0 {
		t.Errorf("got the claims %+v, %v, before the message that is the head is sent", claims, err)
	}

	taken := take(e, "lines")
	isFirst := len(taken) == 1 && taken[0].Message.TxID == first && string(taken[0].SelectorArg) == `"lane"`
	if !isFirst || taken[0].Behind || !taken[0].Ordered {
		t.Fatalf("redelivered: got %+v", taken)
	}

	finish(e, e.Store, "lines", taken)
	finish(e, e.Store, "plain", take(e, "plain"))
	if got := e.Find(first); got.Delivery != txn.DeliveryDelivered || got.Parked {
		t.Errorf("afterwards: got %+v", got)
	}
	if claims, err := e.Store.ClaimKeys(t.Context(), "lines", []string{"k"}, []string{"broker-a"}, 10); err != nil ||
		len(claims) != 1 || claims[0].Message.TxID != second {
		t.Errorf("then the next of the key: got %+v, %v", claims, err)
	}
	if n := e.Count(`txsvc.transactions WHERE delivery = 'pending'`); n != 1 {
		t.Errorf("%d are pending, want 1", n)
	}
}

// TestEachKeepsItsRoute: the row of each message gets the queue and the result
// of that message, with or without a chosen id.
func TestEachKeepsItsRoute(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.Exec(`SELECT txsvc.publish('plain', n::text, 'x', id => CASE WHEN n % 3 = 0 THEN 'own-' || n END)
		FROM generate_series(0, 6) AS n`)

	m := take(e, "plain")
	finish(e, e.Store, "plain", []txn.Publication{m[0], m[1], m[4]},
		txn.Moved{Publication: m[6], Parked: true, Reason: "large"}, txn.Moved{Publication: m[3], Sent: true},
		txn.Moved{Publication: m[2]})

	got := pgtest.Value[[]string](e, `SELECT array_agg(concat_ws(' ', shard_key, queue_id, delivery, attempts,
		lease_until = 'infinity', last_error)
		ORDER BY shard_key) FROM txsvc.transactions`)
	want := []string{
		"0 0 delivered 0", "1 1 delivered 0", "2 0 pending 0 f", "3 1 pending 1 f",
		"4 0 delivered 0", "6 0 pending 0 t large",
	}
	if !slices.Equal(got, want) || e.Count(`txsvc.published`) != 1 {
		t.Errorf("got %q, want %q, and one message left", got, want)
	}
}

// TestBatchDoesNotReadTheBacklog: the work for a batch does not grow with the
// backlog, even if the statistics are those of an empty table.
func TestBatchDoesNotReadTheBacklog(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.Exec(`ALTER TABLE txsvc.published SET (autovacuum_enabled = false); ANALYZE txsvc.published`)

	for _, messages := range []string{"1", "10000"} {
		e.Exec(`SELECT count(txsvc.publish('plain', 'k', 'x')) FROM generate_series(1, ` + messages + `)`)
		if got, err := e.Store.WaitingTopics(t.Context(), []string{"lines", "plain"}); err != nil ||
			!slices.Equal(got.Topics, []string{"plain"}) {
			t.Fatalf("got %v, %v, want plain", got, err)
		}
		finish(e, e.Store, "plain", take(e, "plain"))
	}

	e.Pool.Reset() // sessions report their statistics when they end
	const statistics = ` FROM pg_stat_user_tables WHERE relid = 'txsvc.published'::regclass`
	await.True(t, pgtest.Patience, "statistics", func() bool {
		return pgtest.Value[int](e, `SELECT n_tup_del`+statistics) == 101
	})
	if got := pgtest.Value[int](e, `SELECT seq_tup_read + idx_tup_fetch`+statistics); got > 1000 {
		t.Errorf("got %d rows read for 101 messages, want at most 1000", got)
	}
}

// TestVacuum: the owner of the table vacuums it.
func TestVacuum(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	await.True(t, pgtest.Patience, "a vacuum is counted", func() bool {
		if err := e.Store.VacuumPublished(t.Context()); err != nil {
			t.Fatal(err)
		}
		return pgtest.Value[int](e, `SELECT pg_stat_get_vacuum_count('txsvc.published'::regclass)`) > 0
	})
}

// TestEachKeepsItsFields: no message of a batch gets fields of the one before it.
func TestEachKeepsItsFields(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	publish(e, `'plain', 'k', '1', keys => '{a}', properties => '{"p": "1"}', selector_arg => '1', id => 'chosen'`)
	second := publish(e, `'plain', 'k', '2', keys => '{b}', properties => '{"q": "2"}', selector_arg => '2'`)
	third := publish(e, `'plain', 'k', '3'`)

	var got []string
	for _, p := range take(e, "plain") {
		got = append(got, fmt.Sprintf("%s %s %v %v %q", p.Message.TxID, p.Message.Body, p.Message.Keys,
			p.Message.Properties, string(p.SelectorArg)))
	}
	if want := []string{
		`chosen 1 [a] map[p:1] "1"`, second + ` 2 [b] map[q:2] "2"`, third + ` 3 [] map[] ""`,
	}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestLargeBatchIsArchived: both halves of a large batch leave the table, and the
// topic is free afterwards.
func TestLargeBatchIsArchived(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.Exec(`SELECT txsvc.publish('plain', 'k', n::text) FROM generate_series(1, 2502) AS n`)

	taken, err := takeFrom(e, e.Store, "plain", 2501, toFirstQueue)
	if err != nil {
		t.Fatal(err)
	}
	finish(e, e.Store, "plain", taken)

	if got := e.Count(`txsvc.transactions WHERE delivery = 'delivered'`); got != 2501 {
		t.Errorf("got %d delivered rows, want 2501", got)
	}
	if got, want := bodies(take(e, "plain")), []string{"2502"}; !slices.Equal(got, want) {
		t.Errorf("got %q in the next batch, want %q", got, want)
	}
}

// TestBacklogIsEstimated: the gauges show the size of a large backlog roughly,
// and its age and a small rest exactly.
func TestBacklogIsEstimated(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	e.Exec(`INSERT INTO txsvc.published (topic, seq, uniq_key, reserved, ordered, shard_key, body, created_at)
		SELECT 'plain', n, n, false, false, 'k', repeat('x', 200)::bytea, now() - interval '1 hour'
		FROM generate_series(1, 40000) AS n`)

	// The bounds are seven standard deviations of the sample away.
	got, err := e.Store.Pending(t.Context())
	isAboutRight := got.Count >= 28_000 && got.Count <= 52_000
	if err != nil || !isAboutRight || got.Oldest < time.Hour {
		t.Errorf("got %+v, %v, want about 40,000 messages that are an hour old", got, err)
	}

	e.Exec(`DELETE FROM txsvc.published WHERE seq > 9999`)
	if got, err := e.Store.Pending(t.Context()); err != nil || got.Count != 9999 {
		t.Errorf("got %+v, %v, want 9999 messages", got, err)
	}
}

// TestLargeBodies: a batch has whole bodies, and ends before the one that would
// exceed its size.
func TestLargeBodies(t *testing.T) {
	t.Parallel()
	const large = 4_000_000
	e := newEnv(t)
	publish(e, `'plain', 'k', 'x'`)
	e.Exec(`SELECT txsvc.publish('plain', 'k', repeat('x', $1)) FROM generate_series(1, 6)`, large)

	var got []int
	for _, p := range take(e, "plain") {
		got = append(got, len(p.Message.Body))
	}
	if want := []int{1, large, large}; !slices.Equal(got, want) {
		t.Errorf("got bodies of %v bytes, want %v", got, want)
	}
}

// TestArchiveKeepsBodies: a row has its body for a repair. It is pending if a
// comparison with the broker has begun since it was taken, because that
// comparison cannot have seen it.
func TestArchiveKeepsBodies(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	keeping := published.New(e.Store.DB, "plain")

	for _, tc := range []struct {
		store   *published.Messages
		noticed string
		want    string
	}{
		{e.Store.Messages, "-infinity", "delivered body true 0"},
		{keeping, "-infinity", "delivered body 0"},
		{keeping, "infinity", "pending body 1"},
	} {
		e.Exec(`DELETE FROM txsvc.transactions;
			DELETE FROM txsvc.brokers;
			INSERT INTO txsvc.brokers VALUES ('broker-a', '', true, '` + tc.noticed + `', now(), now())`)
		publish(e, `'plain', 'k', 'body'`)
		publish(e, `'plain', 'k', 'body', id => 'chosen'`)

		taken, err := takeFrom(e, tc.store, "plain", 2, toFirstQueue)
		if err == nil {
			err = tc.store.FinishPublished(t.Context(), []string{"plain"}, taken, time.Now(), nil)
		}

		got := pgtest.Value[[]string](e, `SELECT array_agg(concat_ws(' ',
			delivery, convert_from(body, 'UTF8'), drops_body::text, attempts))
			FROM txsvc.transactions`)
		if err != nil || !slices.Equal(got, []string{tc.want, tc.want}) {
			t.Errorf("got %q (%v), want twice %q", got, err, tc.want)
		}
	}
}
