package delivery

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

func TestPassedOn(t *testing.T) {
	original, again := time.UnixMilli(1000), time.UnixMilli(9000)
	own, other := txn.Queue{Broker: "a", ID: 1}, txn.Queue{Broker: "a", ID: 2}
	type halves = map[txn.Queue][]time.Time

	const (
		decide   = "decide half for 1"
		look     = "look for 1"
		commit   = "commit half"
		rollback = "rollback half"
		recorded = "event checkback of 1: rollback"
	)

	for name, tc := range map[string]struct {
		resolution txn.Resolution
		topic      string
		queue      txn.Queue
		consumed   bool
		committed  halves
		log        []string
	}{
		"to another topic": {txn.ResolutionDelivered, "next", own, false, nil, []string{decide, commit}},
		"to another topic, while the row is pending": {
			txn.ResolutionCommit, "next", own, false, nil, []string{decide, commit},
		},
		"to the same queue": {
			txn.ResolutionDelivered, "t", own, false, halves{own: {original}}, []string{decide, commit},
		},
		"to another queue": {
			txn.ResolutionDelivered, "t", other, false, halves{own: {original}}, []string{decide, commit},
		},
		"and committed by an earlier answer": {
			txn.ResolutionDelivered, "t", other, false, halves{own: {original}, other: {again}},
			[]string{decide, rollback},
		},
		"not: the service's own surplus": {
			txn.ResolutionDelivered, "t", own, false, halves{own: {again}}, []string{decide, look, rollback, recorded},
		},
		"not: the row has sent its body": {
			txn.ResolutionDelivered, "t", own, false, nil, []string{decide, look, rollback, recorded},
		},
		"not: pulled, but never committed": {
			txn.ResolutionRollback, "next", own, true, nil, []string{decide, rollback, recorded},
		},
		"not: pulled, but still running": {
			txn.ResolutionUndecided, "next", own, true, nil, []string{decide, "event checkback of 1: unknown"},
		},
		"not: pulled, but the row has sent its body": {
			txn.ResolutionDelivered, "t", own, true, nil, []string{decide, look, rollback, recorded},
		},
		"not: an attempt that has lost": {
			txn.ResolutionRollback, "next", own, false, halves{own: {original}}, []string{decide, rollback, recorded},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{Resolution: tc.resolution, HalvesSentAt: tc.committed, Copies: map[string]int{"1": 1}}
			half := txn.Half{UniqKey: "half", Broker: "a", FromCheck: true, StoredAt: again, Consumed: tc.consumed}

			setup(w).Checkback(t.Context(), txn.Message{TxID: "1", Topic: tc.topic, Queue: tc.queue}, half)
			w.Want(t, tc.log...)
		})
	}
}

// The second check-back comes before the index shows the first one's commit.
func TestPassedOnIsCommittedOnce(t *testing.T) {
	w := &world{Resolution: txn.ResolutionDelivered}
	s := setup(w)
	half := txn.Half{UniqKey: "half", Broker: "a", FromCheck: true, Consumed: true}

	for _, topic := range []string{"invoices", "invoices", "parcels"} {
		half.CommitLogOffset++
		s.Checkback(t.Context(), txn.Message{TxID: "1", Topic: topic}, half)
	}

	const decide = "decide half for 1"
	w.Want(t, decide, "commit half", decide, decide, "commit half")
}

// Without the index, a consumer's mark tells a copy from the delivered original.
func TestPassedOnWithoutIndex(t *testing.T) {
	w := &world{Resolution: txn.ResolutionDelivered, FindErr: errors.New("no index")}
	half := txn.Half{UniqKey: "half", Broker: "a", FromCheck: true, Consumed: true}

	setup(w).Checkback(t.Context(), txn.Message{TxID: "1", Topic: "t"}, half)
	w.Want(t, "decide half for 1", "commit half")
}

// A copy with a new UNIQ_KEY is committed if it comes from the committed message.
// It is never blamed on another service.
func TestPassedOnWithAnotherID(t *testing.T) {
	type halves = []txn.Message
	original := txn.Message{UniqKey: "original", Body: []byte("paid")}
	retried := txn.Message{UniqKey: "retried", Body: []byte("paid")}
	refused := txn.Message{UniqKey: "refused", Body: []byte("free")}
	tagged := txn.Message{UniqKey: "refused", Body: []byte("paid"), Tag: "gift"}

	const visible, ignored = "commit new", "event checkback of 1: unknown"

	for name, tc := range map[string]struct {
		state     txn.State
		body, tag string
		attempts  halves
		want      string
	}{
		"unchanged, without an index":         {txn.StateCommitted, "paid", "", nil, visible},
		"unchanged, beside a refused attempt": {txn.StateCommitted, "paid", "", halves{refused, original}, visible},
		"changed":                             {txn.StateCommitted, "sent", "next", halves{retried, original}, visible},
		"changed, without an index":           {txn.StateCommitted, "sent", "", nil, ignored},
		"changed, with a hole in the index":   {txn.StateCommitted, "sent", "", halves{retried}, ignored},
		"of a refused attempt":                {txn.StateCommitted, "free", "", halves{refused, original}, ignored},
		"of an attempt with another tag":      {txn.StateCommitted, "paid", "gift", halves{tagged, original}, ignored},
		"rolled back":                         {txn.StateRolledBack, "paid", "", halves{original}, ignored},
		"prepared":                            {txn.StatePrepared, "paid", "", halves{original}, ignored},
		"not yet durable":                     {txn.StateUnknown, "paid", "", halves{original}, ignored},
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{
				Foreign: true, Resolution: txn.ResolutionDelivered,
				RowState: tc.state, RowBody: "paid", AttemptHalves: tc.attempts,
			}
			s := setup(w)

			m := txn.Message{TxID: "1", Topic: "next", Tag: tc.tag, Body: []byte(tc.body)}
			s.Checkback(t.Context(), m, txn.Half{UniqKey: "new", Broker: "a", Consumed: true})

			w.Want(t, "decide new for 1", tc.want)
			if s.checkbacks.hasForeign() {
				t.Error("the service reports another service in its producer group")
			}
		})
	}
}

// Without a row, the service cannot tell a resent message from an orphan.
func TestPassedOnWithoutProofWarns(t *testing.T) {
	for delay, want := range map[time.Duration]bool{time.Millisecond: false, time.Minute: true} {
		var log bytes.Buffer
		s := setup(&world{Resolution: txn.ResolutionRollback})
		s.checkbacks.log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))

		half := txn.Half{UniqKey: strings.Repeat("0", 32), Broker: "a", StoredAt: time.Unix(0, 0).Add(delay)}
		s.Checkback(t.Context(), deliverytest.Claims("1")[0].Message, half)

		if got := strings.Contains(log.String(), "TRAN_MSG"); got != want {
			t.Errorf("sent after %s: got the log %q, want a warning: %t", delay, &log, want)
		}
	}
}
