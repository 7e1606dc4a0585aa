package leases_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// TestReroute: the row continues without a half message, in its new queue and
// with the same UNIQ_KEY. Only the holder of the lease can do this.
func TestReroute(t *testing.T) {
	t.Parallel()
	e := setup(t)
	a := e.CommitOrders("tx-1")[0]
	e.expire(time.Second)
	c := e.claimDue(brokers, 10)[0]
	route := txn.Route{
		Queue:    txn.Queue{Broker: "broker-b", ID: 7},
		Selector: "lanes",
		Lane:     "eu/canary",
		Reason:   "since the other is gone",
	}

	lost := c.Lease
	lost.Epoch--
	if held, err := e.Store.Reroute(t.Context(), []txn.Move{{Lease: lost, To: route}}); err != nil ||
		len(held) > 0 {
		t.Errorf("with a lease that was lost: got %v, %v, want no row", held, err)
	}

	held, err := e.Store.Reroute(t.Context(), []txn.Move{{Lease: c.Lease, To: route}})
	if err != nil || !held["tx-1"] {
		t.Fatalf("got %v, %v, want the row", held, err)
	}

	got := e.Find("tx-1")
	if diff := cmp.Diff(route, got.Route); diff != "" || got.MessageID != a.Half.UniqKey ||
		got.Delivery != txn.DeliveryPending {
		t.Errorf("got message %s, %s; route (-want +got):\n%s", got.MessageID, got.Delivery, diff)
	}

	if claims := e.claimDue([]string{"broker-a", "broker-b"}, 10); len(claims) != 0 {
		t.Errorf("it is claimed as a half message: %+v", claims)
	}

	claims, err := e.Store.ClaimOutbox(t.Context(), "broker-b", c.Message.Topic, 10)
	if err != nil || len(claims) != 1 {
		t.Fatalf("got %+v, %v, want it once", claims, err)
	}
	m := claims[0].Message
	isRerouted := m.Queue == route.Queue && m.UniqKey == a.Half.UniqKey
	if claims[0].Attempts != 1 || !isRerouted || string(m.Body) != string(c.Message.Body) {
		t.Errorf("got %+v, %v, want it once, to be sent to its new queue", claims, err)
	}
}

// TestRerouteMany: Reroute moves several rows at once, and skips rows whose
// lease was lost.
func TestRerouteMany(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.CommitOrders("tx-1", "tx-2")
	e.Exec(`UPDATE txsvc.transactions SET decided_at = decided_at - interval '1 h'`)
	e.expire(time.Second)
	claims := e.claimDue(brokers, 10)
	if len(claims) != 2 || !claims[0].IsInDoubt() {
		t.Fatalf("got %+v, want two claims of rows whose messages may have been made visible", claims)
	}

	var moves []txn.Move
	for i, c := range claims {
		c.Lease.Epoch -= int64(i) // the second lease is lost
		moves = append(moves, txn.Move{
			Lease: c.Lease,
			To:    txn.Route{Queue: txn.Queue{Broker: "broker-b", ID: i}, Selector: "hash"},
			Why:   "gone",
		})
	}
	moved, err := e.Store.Reroute(t.Context(), moves)
	if diff := cmp.Diff(map[string]bool{claims[0].Lease.ID: true}, moved); err != nil || diff != "" {
		t.Errorf("got %v; moved (-want +got):\n%s", err, diff)
	}

	again, err := e.Store.ClaimOutbox(t.Context(), "broker-b", claims[0].Message.Topic, 10)
	onlyFirst := len(again) == 1 && again[0].Message.UniqKey == claims[0].Message.UniqKey
	if err != nil || !onlyFirst || again[0].IsInDoubt() {
		t.Errorf("got %+v, %v, want the first one, as never sent", again, err)
	}
	if waiting, err := e.Store.Waiting(t.Context()); err != nil || waiting["broker-b"] != 1 ||
		waiting["broker-a"] != 1 {
		t.Errorf("got %v, %v, want one message for each broker", waiting, err)
	}
}

// TestUnsent: only a row that its request has released counts as never sent,
// whatever its times say.
func TestUnsent(t *testing.T) {
	t.Parallel()
	e := setup(t)
	const runOut = `UPDATE txsvc.transactions
		SET delivery = 'pending',
			decided_at = decided_at + $2::interval, lease_until = clock_timestamp() - interval '1 s'
		WHERE id = $1`

	for _, tc := range []struct {
		id      string
		decided time.Duration // how far the decision is moved; 0: the lease is released
		unsent  bool
	}{
		{"given-back", 0, true},
		{"run-out-after-the-clock-was-set-back-a-little", -3 * time.Second, false},
		{"run-out", -time.Hour, false},
		{"run-out-after-the-clock-was-set-back", 200 * time.Second, false},
	} {
		lease := e.Store.Run(t.Context(), pgtest.Attempt("orders", tc.id, pgtest.Order)).Lease
		if tc.decided != 0 {
			e.Exec(runOut, tc.id, tc.decided)
		} else if _, err := e.Store.Release(t.Context(), lease); err != nil {
			t.Fatal(err)
		}

		claims := append(e.claimDue(brokers, 10), e.claimOutbox("topic-orders", 10)...)
		if len(claims) != 1 || claims[0].IsInDoubt() == tc.unsent {
			t.Errorf("%s: got %+v, want it claimed, unsent: %t", tc.id, claims, tc.unsent)
		}
	}
}
