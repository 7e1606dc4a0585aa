package flow

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/txsvc/txsvc/internal/txn"
)

// prepared submits a transaction of an external kind.
func (w *world) prepared(kind, id string) {
	w.t.Helper()
	t, err := w.submit(kind, id)
	if err != nil || t.State != txn.StatePrepared {
		w.t.Fatalf("got %+v, %v, want a prepared transaction", t, err)
	}
}

func (w *world) decide(d txn.Decision, ids ...string) []txn.DecisionAnswer {
	asked := make([]txn.DecisionRequest, len(ids))
	for i, id := range ids {
		asked[i] = txn.DecisionRequest{ID: id, Decision: d}
	}
	return w.service.Decide(context.Background(), txn.Author{By: txn.ByAPI}, false, asked...)
}

func wantAnswer(t *testing.T, a txn.DecisionAnswer, state txn.State, delivery txn.Delivery) {
	t.Helper()
	if a.Err != nil || a.Transaction.State != state || a.Transaction.Delivery != delivery {
		t.Errorf("got %+v, %v, want %s, %s", a.Transaction, a.Err, state, delivery)
	}
}

func wantConflict(t *testing.T, a txn.DecisionAnswer, state txn.State) {
	t.Helper()
	e, ok := errors.AsType[*txn.Error](a.Err)
	if !ok || e.Code != txn.CodeConflict || e.State != state {
		t.Errorf("got %+v, %v, want a conflict with the state %q", a.Transaction, a.Err, state)
	}
}

// The clock is fake, because after Timing.LookupAfter a repeated request gets its
// answer before its half message is rolled back.
func TestPreparedThenCommitted(t *testing.T) { synctest.Test(t, testPreparedThenCommitted) }

func testPreparedThenCommitted(t *testing.T) {
	w := newWorld(t)
	w.prepared("external", "tx")
	w.wantRecords("half key-1", "reached half-sent", "reached prepared")
	if again, err := w.submit("external", "tx"); err != nil || !again.Replayed || again.State != txn.StatePrepared {
		t.Errorf("the same request: got %+v, %v, want it prepared, and replayed", again, err)
	}
	w.wantRecords("half key-2", "reached half-sent", "rollback key-2")

	wantAnswer(t, w.decide(txn.DecisionCommit, "tx")[0], txn.StateCommitted, txn.DeliveryDelivered)
	w.wantRecords("reached deciding", "reached decided", "commit key-1", "reached end-answered", "mark")

	wantAnswer(t, w.decide(txn.DecisionCommit, "tx")[0], txn.StateCommitted, txn.DeliveryDelivered)
	wantConflict(t, w.decide(txn.DecisionRollback, "tx")[0], txn.StateCommitted)
	w.wantRecords()
	if again, err := w.submit("external", "tx"); err != nil || !again.Replayed || again.State != txn.StateCommitted {
		t.Errorf("the same request: got %+v, %v, want it as it is now", again, err)
	}

	counter := w.service.metrics.Decisions.WithLabelValues("external", "commit", "api")
	if got := testutil.ToFloat64(counter.(prometheus.Counter)); got != 1 {
		t.Errorf("got %v decisions counted, want 1", got)
	}
}

func TestPreparedThenRolledBack(t *testing.T) {
	w := newWorld(t)
	w.prepared("external", "tx")
	w.takeRecords()

	wantAnswer(t, w.decide(txn.DecisionRollback, "tx")[0], txn.StateRolledBack, txn.DeliveryNone)
	w.wantRecords("reached deciding", "reached decided", "rollback key-1")

	wantAnswer(t, w.decide(txn.DecisionRollback, "tx")[0], txn.StateRolledBack, txn.DeliveryNone)
	wantConflict(t, w.decide(txn.DecisionCommit, "tx")[0], txn.StateRolledBack)
	w.wantRecords()

	for at, how := range w.open {
		if how != "not committed" {
			t.Errorf("the attempt of %v: got %q, want it ended as not committed", at, how)
		}
	}
}

// TestDecisionWithoutHalf: for a kind of the outbox, no half message is ended,
// and the decision can replace the body.
func TestDecisionWithoutHalf(t *testing.T) {
	w := newWorld(t)
	w.prepared("external-outbox", "tx")
	w.wantRecords("reached half-sent", "reached prepared")

	wantAnswer(t, w.decide(txn.DecisionCommit, "tx")[0], txn.StateCommitted, txn.DeliveryPending)
	w.wantRecords("reached deciding", "reached decided", "wake")

	w.prepared("external-outbox", "no")
	w.takeRecords()
	wantAnswer(t, w.decide(txn.DecisionRollback, "no")[0], txn.StateRolledBack, txn.DeliveryNone)
	w.wantRecords("reached deciding", "reached decided")
}

func TestDecisionIsChecked(t *testing.T) {
	w := newWorld(t)
	w.prepared("external", "half")
	w.prepared("external-outbox", "outbox")
	long := json.RawMessage(`"` + fmt.Sprintf("%030d", 1) + `"`)

	for _, tc := range []struct {
		name    string
		d       txn.DecisionRequest
		code    txn.Code
		pointer string
	}{
		{
			"a body for a half message",
			txn.DecisionRequest{ID: "half", Decision: txn.DecisionCommit, Payload: json.RawMessage(`1`)},
			txn.CodeInvalidRequest,
			"/payload",
		},
		{
			"a body for nothing",
			txn.DecisionRequest{ID: "outbox", Decision: txn.DecisionRollback, Payload: json.RawMessage(`1`)},
			txn.CodeInvalidRequest,
			"/payload",
		},
		{
			"a result that is too large",
			txn.DecisionRequest{ID: "outbox", Decision: txn.DecisionCommit, Result: long},
			txn.CodeInvalidRequest,
			"/result",
		},
		{
			"a body that is too large",
			txn.DecisionRequest{ID: "outbox", Decision: txn.DecisionCommit, Payload: make([]byte, txn.MaxMessageSize)},
			txn.CodePayloadTooLarge,
			"",
		},
		{"nobody's id", txn.DecisionRequest{ID: "nobody", Decision: txn.DecisionCommit}, txn.CodeNotFound, ""},
	} {
		err := w.service.Decide(t.Context(), txn.Author{By: txn.ByAPI}, false, tc.d)[0].Err
		e, ok := errors.AsType[*txn.Error](err)
		hasCode := ok && e.Code == tc.code
		hasPointer := hasCode && len(e.Fields) == 1 && e.Fields[0].Pointer == tc.pointer
		if !hasCode || tc.pointer != "" && !hasPointer {
			t.Errorf("%s: got %v, want %s at %q", tc.name, err, tc.code, tc.pointer)
		}
	}

	if _, err := w.submit("plain", "sql"); err != nil {
		t.Fatal(err)
	}
	wantConflict(t, w.decide(txn.DecisionCommit, "sql")[0], "")
	wantConflict(t, w.decide(txn.DecisionRollback, "sql")[0], "")
}

// TestBatch: each decision gets its own answer, in the order of the request. If
// two are about one id, the first one counts.
func TestBatch(t *testing.T) {
	w := newWorld(t)
	for _, id := range []string{"a", "b", "c"} {
		w.prepared("external", id)
	}
	w.decide(txn.DecisionRollback, "c")

	answers := w.service.Decide(t.Context(), txn.Author{By: txn.ByAPI}, false,
		txn.DecisionRequest{ID: "c", Decision: txn.DecisionCommit},
		txn.DecisionRequest{ID: "a", Decision: txn.DecisionCommit},
		txn.DecisionRequest{ID: "nobody", Decision: txn.DecisionCommit},
		txn.DecisionRequest{ID: "a", Decision: txn.DecisionRollback},
		txn.DecisionRequest{ID: "b", Decision: txn.DecisionRollback},
		txn.DecisionRequest{ID: "a", Decision: txn.DecisionCommit})

	wantConflict(t, answers[0], txn.StateRolledBack)
	wantAnswer(t, answers[1], txn.StateCommitted, txn.DeliveryDelivered)
	if txn.CodeOf(answers[2].Err) != txn.CodeNotFound {
		t.Errorf("got %v, want not_found", answers[2].Err)
	}
	wantConflict(t, answers[3], txn.StateCommitted)
	wantAnswer(t, answers[4], txn.StateRolledBack, txn.DeliveryNone)
	wantAnswer(t, answers[5], txn.StateCommitted, txn.DeliveryDelivered)
}

// TestAuthor: an author who may not use a kind sees none of its transactions,
// prepared or decided.
func TestAuthor(t *testing.T) {
	w := newWorld(t)
	w.prepared("external", "mine")
	w.prepared("external-outbox", "other")
	who := txn.Author{
		By:   txn.ByAPI,
		Sees: func(t *txn.Transaction) bool { return t.Kind == "external" && t.Topic == "orders" },
	}

	for range 2 { // the second round repeats the decisions
		answers := w.service.Decide(t.Context(), who, false,
			txn.DecisionRequest{ID: "mine", Decision: txn.DecisionCommit},
			txn.DecisionRequest{ID: "other", Decision: txn.DecisionCommit})
		wantAnswer(t, answers[0], txn.StateCommitted, txn.DeliveryDelivered)
		if txn.CodeOf(answers[1].Err) != txn.CodeNotFound {
			t.Errorf("got %v, want not_found", answers[1].Err)
		}
		w.decide(txn.DecisionCommit, "other")
	}
}

// TestDecisionWithoutAnswer: if the database did not answer, the decision may
// have been stored. The answer says so, and the request can be repeated.
func TestDecisionWithoutAnswer(t *testing.T) {
	w := newWorld(t)
	w.prepared("external", "tx")
	w.take = func([]txn.Choice) error { return errors.New("the connection broke") }

	err := w.decide(txn.DecisionCommit, "tx")[0].Err
	if e, ok := errors.AsType[*txn.Error](err); !ok || e.Code != txn.CodeDatabaseUnavailable || e.RetryAfter == 0 {
		t.Errorf("got %v, want database_unavailable with a time to wait", err)
	}

	w.take = nil
	wantAnswer(t, w.decide(txn.DecisionCommit, "tx")[0], txn.StateCommitted, txn.DeliveryDelivered)
}

// TestWaitsForDelivery: a request that waits for delivery is answered when
// somebody else has delivered, or at its deadline.
func TestWaitsForDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.end = func(context.Context, txn.Decision, time.Time) error { return &txn.SendError{Outcome: txn.MaybeSent} }
		w.prepared("external", "tx")
		w.prepared("external", "late")

		go func() {
			time.Sleep(3 * time.Second)
			w.mu.Lock()
			defer w.mu.Unlock()
			w.rows["tx"].Delivery = txn.DeliveryDelivered
		}()

		start := time.Now()
		wantAnswer(t, w.service.Decide(t.Context(), txn.Author{By: txn.ByAPI}, true,
			txn.DecisionRequest{ID: "tx", Decision: txn.DecisionCommit})[0], txn.StateCommitted, txn.DeliveryDelivered)
		if took := time.Since(start); took < 3*time.Second || took > 4*time.Second {
			t.Errorf("got an answer after %v, want it when the message is visible, after 3 s", took)
		}

		start = time.Now()
		wantAnswer(t, w.service.Decide(t.Context(), txn.Author{By: txn.ByAPI}, true,
			txn.DecisionRequest{ID: "late", Decision: txn.DecisionCommit})[0], txn.StateCommitted, txn.DeliveryPending)
		took := time.Since(start)
		if most := w.timing.DecisionStages().Total(); took > most || took < txn.DecisionWait {
			t.Errorf("got an answer after %v, want it between %v and %v", took, txn.DecisionWait, most)
		}
	})
}
