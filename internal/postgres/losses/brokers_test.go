package losses_test

import (
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
)

// A broker that restarts during a comparison may have lost further messages, so
// the end of that comparison must not end the hold.
func TestRestartDuringComparison(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.connect("a")
	first := e.connect("b")
	next := e.connect("c")

	e.must(e.Store.EndComparison(t.Context(), txn.Loss{Broker: broker, NoticedAt: first.NoticedAt}))
	if !e.see("c").Comparing {
		t.Error("the comparison with the earlier incarnation has ended the hold")
	}

	e.must(e.Store.EndComparison(t.Context(), txn.Loss{Broker: broker, NoticedAt: next.NoticedAt}))
	if e.see("c").Comparing {
		t.Error("the comparison with the present incarnation has not ended the hold")
	}
}

// A comparison looks for the messages around SeenAt. So only the answers of an
// incarnation that lacks nothing may move that time.
func TestOnlyACheckedRunIsSeen(t *testing.T) {
	t.Parallel()
	e := setup(t)
	e.connect("a")

	e.Exec(`UPDATE txsvc.brokers SET seen_at = $1`, second(0))
	if got := e.see("a").SeenAt; !got.After(second(0)) {
		t.Errorf("the known incarnation has answered: got %s, want the present", got)
	}

	e.Exec(`UPDATE txsvc.brokers SET seen_at = $1`, second(0))
	if got := e.see("b").SeenAt; !got.Equal(second(0)) {
		t.Errorf("an unknown incarnation has answered: got %s, want %s", got, second(0))
	}
	if got := e.connect("b").SeenAt; !got.Equal(second(0)) {
		t.Errorf("an incarnation has answered during its comparison: got %s, want %s", got, second(0))
	}
}
