package published_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// adopt ends all leases, and lets another process take over.
func adopt(e *pgtest.Env, want int64) {
	e.T.Helper()
	e.Exec(`UPDATE txsvc.sending SET until = now() - interval '1 second'`)
	if got, err := e.NewReplicaStore().AdoptPublished(e.T.Context()); err != nil || got != want {
		e.T.Fatalf("got %d adopted messages, %v, want %d", got, err, want)
	}
}

// TestPausedWhileTaking: a process stands still after it has read messages.
// Another one sends them meanwhile, and the first gets none.
func TestPausedWhileTaking(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	id := publish(e, `'plain', 'k', '1'`)

	got, err := takeFrom(e, e.NewReplicaStore(), "plain", 10, func(all []txn.Publication) {
		toFirstQueue(all)
		finish(e, e.Store, "plain", take(e, "plain"))
	})
	if delivery := e.Find(id).Delivery; err != nil || len(got) > 0 || delivery != txn.DeliveryDelivered {
		t.Errorf("got %q, %v and the delivery %s, want nothing and a delivered message", bodies(got), err, delivery)
	}
}

// TestEachBatchHasAToken: the end of a batch can reach the database after its
// repetition. It must not match the next batch.
func TestEachBatchHasAToken(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	var tokens [2]string
	for i := range tokens {
		publish(e, `'plain', 'k', '1'`)
		taken := take(e, "plain")
		tokens[i] = pgtest.Value[string](e, `SELECT sender FROM txsvc.sending WHERE topic = 'plain'`)
		finish(e, e.Store, "plain", taken)
	}
	if tokens[0] == tokens[1] {
		t.Errorf("got the token %s for two batches", tokens[0])
	}
}

// TestInDoubtKeepsTheLease: a broker may execute an unanswered request until the
// batch's lease ends. A claim before that time could miss the message, and send
// it again.
func TestInDoubtKeepsTheLease(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	inDoubt := publish(e, `'plain', 'k', 'in doubt'`)
	publish(e, `'plain', 'l', 'unsent'`)

	taken := take(e, "plain")
	e.Exec(`UPDATE txsvc.sending SET until = now() + interval '1 hour'`) // outlasts a slow test
	want := pgtest.Value[time.Time](e, `SELECT until FROM txsvc.sending WHERE topic = 'plain'`)
	finish(e, e.Store, "plain", nil, txn.Moved{Publication: taken[0], Sent: true}, txn.Moved{Publication: taken[1]})

	got := pgtest.Value[time.Time](e, `SELECT lease_until FROM txsvc.transactions WHERE id = $1`, inDoubt)
	if !got.Equal(want) {
		t.Errorf("got a lease until %s, want %s", got, want)
	}

	claims, err := e.NewReplicaStore().ClaimOutbox(t.Context(), "broker-a", "plain", 10)
	if err != nil || len(claims) != 1 || string(claims[0].Message.Body) != "unsent" {
		t.Errorf("got the claims %+v, %v, want only the unsent message", claims, err)
	}
}

// TestNewBatchIsNotAdopted: a process finds a topic whose lease has ended. Before
// it locks the topic, the sender begins a new batch, which must stay the sender's.
func TestNewBatchIsNotAdopted(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	other := e.NewReplicaStore()
	publish(e, `'plain', 'k', '1'`)
	take(e, "plain")
	e.Exec(`UPDATE txsvc.sending SET until = now() - interval '1 second'`)

	// The search can read the table and sees the old lease, but FOR UPDATE waits.
	sender, err := e.Side.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sender.Rollback(t.Context()) }()

	_, err = sender.Exec(t.Context(), `LOCK TABLE txsvc.sending IN EXCLUSIVE MODE;
		UPDATE txsvc.sending SET sender = gen_random_uuid(), until = now() + interval '1 hour' WHERE topic = 'plain'`)
	if err != nil {
		t.Fatal(err)
	}

	adopted := make(chan int64, 1)
	go func() {
		n, err := other.AdoptPublished(t.Context())
		if err != nil {
			t.Error(err)
		}
		adopted <- n
	}()
	e.AwaitWaiters(1)
	if err := sender.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}

	if got := pgtest.Wait(t, "the adoption", adopted); got != 0 {
		t.Errorf("got %d adopted messages, want none", got)
	}
}

// TestRefusedIsNotAdopted: a process is taken for dead before it parks a
// message without a queue. The next process gets that message again.
func TestRefusedIsNotAdopted(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	publish(e, `'lines', 'k', 'refused'`)
	publish(e, `'lines', 'l', 'routed'`)

	taken, err := takeFrom(e, e.Store, "lines", 10, func(all []txn.Publication) {
		toFirstQueue(all[1:])
		all[0].Refused = "no queue"
	})
	if err != nil {
		t.Fatal(err)
	}

	adopt(e, 1)
	finish(e, e.Store, "lines", nil, txn.Moved{Publication: taken[0], Parked: true}) // too late to count
	if got, want := bodies(take(e, "lines")), []string{"refused"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestGeneratedIDIsReused: somebody uses a message's id before the message is
// archived. txsvc.publish refuses that. A transaction keeps the id, and the
// message gets a row with a longer one.
func TestGeneratedIDIsReused(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	for _, delivery := range []string{"delivered", "pending"} {
		id := publish(e, `'plain', 'k', '1'`)
		taken := take(e, "plain")
		e.CommitOrders(id)
		if delivery == "delivered" {
			finish(e, e.Store, "plain", taken)
		} else {
			adopt(e, 1)
		}

		if got := e.Count(`txsvc.transactions WHERE id LIKE $1 || '~%' AND uniq_key = $1 AND delivery = $2`,
			id, delivery); got != 1 {
			t.Errorf("got %d %s rows of the message, want 1", got, delivery)
		}
	}

	const reuse = `SELECT txsvc.publish('lines', 'k', '2', id => txsvc.publish('plain', 'k', '1'))`
	_, err := e.Side.Exec(t.Context(), reuse)
	if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "TX028" {
		t.Errorf("got %v, want TX028", err)
	}
}

// TestRepeatedInALongTransaction: a transaction that repeats a message and
// stays open does not hold up the topic.
func TestRepeatedInALongTransaction(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	const message = `'plain', 'k', '1', id => 'chosen'`
	publish(e, message)

	release := e.Lock(`SELECT txsvc.publish(` + message + `)`)
	defer release()
	finish(e, e.Store, "plain", take(e, "plain"))
	if got := e.Find("chosen").Delivery; got != txn.DeliveryDelivered {
		t.Errorf("got the delivery %s, want delivered", got)
	}
}
