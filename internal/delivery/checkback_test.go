package delivery

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

var askedHalf = txn.Half{UniqKey: "half", Broker: "a", FromCheck: true}

func TestCheckback(t *testing.T) {
	ours := txn.Message{TxID: "1", Kind: "k", Topic: "t", Queue: txn.Queue{Broker: "a", ID: 1}}
	escaped := txn.Message{TxID: "1", Kind: "k", Topic: "t", Queue: txn.Queue{Broker: "b"}}

	const (
		decide   = "decide half for 1"
		claim    = "claim 1 with half"
		look     = "look for 1"
		rollback = "rollback half"
		answered = "event checkback of 1: "
	)

	for name, tc := range map[string]struct {
		world   *world
		message txn.Message
		log     []string
	}{
		"committed: the copy that was asked about is ended": {&world{Resolution: txn.ResolutionCommit}, ours,
			[]string{decide, claim, look, "commit half", "mark 1", "event delivered of 1", answered + "commit"}},
		"committed, and held by somebody": {
			&world{Resolution: txn.ResolutionCommit, Held: true},
			ours,
			[]string{decide, claim, answered + "unknown"},
		},
		"committed, and rerouted meanwhile": {
			&world{Resolution: txn.ResolutionCommit, Rerouted: true},
			ours,
			[]string{decide, claim, "give 1 back", answered + "unknown"},
		},
		"committed, and the evidence is too old": {
			&world{Resolution: txn.ResolutionCommit, Behind: true},
			ours,
			[]string{decide, answered + "unknown"},
		},
		"committed, and a tear has taken the tag": {
			&world{Resolution: txn.ResolutionCommit, RowTag: "paid"},
			ours,
			[]string{decide, rollback, answered + "rollback"},
		},
		"committed, and at another broker": {
			&world{Resolution: txn.ResolutionCommit},
			escaped,
			[]string{decide, rollback, answered + "rollback"},
		},
		"delivered, and at another broker": {
			&world{Resolution: txn.ResolutionDelivered},
			escaped,
			[]string{decide, rollback, answered + "rollback"},
		},
		"rolled back": {
			&world{Resolution: txn.ResolutionRollback},
			ours,
			[]string{decide, rollback, answered + "rollback"},
		},
		"delivered: a copy too many": {
			&world{Resolution: txn.ResolutionDelivered, Copies: map[string]int{"1": 1}},
			ours,
			[]string{decide, look, rollback, answered + "rollback"},
		},
		"delivered, and lost by the broker": {
			&world{Resolution: txn.ResolutionDelivered},
			ours,
			[]string{decide, look, "reopen 1", answered + "unknown"},
		},
		"delivered, and the queue is being read": {
			&world{Resolution: txn.ResolutionDelivered, FindErr: deliverytest.ErrSearching},
			ours,
			[]string{decide, look, answered + "unknown"},
		},
		"delivered, and the broker is silent": {
			&world{Resolution: txn.ResolutionDelivered, FindErr: deliverytest.ErrAway},
			ours,
			[]string{decide, look, answered + "unknown"},
		},
		"not decided": {&world{}, ours, []string{decide, answered + "unknown"}},
		"the database is away": {
			&world{Resolution: txn.ResolutionRollback, DecideErr: deliverytest.ErrAway},
			ours,
			[]string{decide, answered + "unknown"},
		},
		"it is not known whose it is": {&world{OwnErr: deliverytest.ErrAway}, ours, []string{answered + "unknown"}},
		"another service's":           {&world{Foreign: true}, ours, nil},
		"an index probe": {
			&world{Foreign: true}, txn.Message{Kind: txn.ProbeKind}, []string{rollback},
		},
		"a transaction's that calls itself so": {
			&world{Foreign: true}, txn.Message{TxID: "1", Kind: txn.ProbeKind}, nil,
		},
		"no transaction's": {&world{}, txn.Message{Kind: "k"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			setup(tc.world).Checkback(t.Context(), tc.message, askedHalf)
			tc.world.Want(t, tc.log...)
		})
	}
}

// TestForeignDegrades: a check-back for another service's half message degrades
// the service for foreignReportTime.
func TestForeignDegrades(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := setup(&world{Foreign: true})
		before := len(s.Degraded())

		s.Checkback(t.Context(), txn.Message{TxID: "1"}, askedHalf)
		time.Sleep(foreignReportTime - 1)
		during := len(s.Degraded())

		time.Sleep(time.Nanosecond)
		if after := len(s.Degraded()); before != 0 || during != 1 || after != 0 {
			t.Errorf("got %d, %d and %d reasons, want 0, 1 and 0", before, during, after)
		}
	})
}

func TestAttempts(t *testing.T) {
	attempt := func(uniqKey string, via txn.Via) *txn.Attempt {
		return &txn.Attempt{
			Kind:    &txn.Kind{Name: "k"},
			Request: txn.Request{ID: "id"},
			Via:     via,
			Message: txn.Message{TxID: "id"},
			Half:    txn.Half{UniqKey: uniqKey},
		}
	}

	const decide = "decide 1 for id"
	for name, tc := range map[string]struct {
		world *world
		via   txn.Via
		log   []string
		known bool
	}{
		"committed": {
			&world{Resolution: txn.ResolutionCommit},
			txn.ViaHalf,
			[]string{decide, "attempt committed: true", "wake t on a"},
			true,
		},
		"delivered by another": {
			&world{Resolution: txn.ResolutionDelivered},
			txn.ViaHalf,
			[]string{decide, "attempt committed: true", "wake t on a"},
			true,
		},
		"rolled back": {
			&world{Resolution: txn.ResolutionRollback},
			txn.ViaHalf,
			[]string{decide, "attempt committed: false", "rollback 1"},
			true,
		},
		"rolled back, no half message": {
			&world{Resolution: txn.ResolutionRollback}, txn.ViaOutbox,
			[]string{decide, "attempt committed: false"}, true,
		},
		"still running":        {&world{}, txn.ViaHalf, []string{decide}, false},
		"the database is away": {&world{DecideErr: deliverytest.ErrAway}, txn.ViaHalf, []string{decide}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := setup(tc.world)
			s.Add(attempt("1", tc.via))

			s.attempts.decideAll(t.Context())
			tc.world.Want(t, tc.log...)

			if found := s.Find("id"); (found == nil) != tc.known {
				t.Errorf("found %v, want it to be forgotten: %t", found, tc.known)
			}
		})
	}

	t.Run("several with one id", func(t *testing.T) {
		w := &world{DecideErr: deliverytest.ErrAway}
		s := setup(w)
		first := attempt("1", txn.ViaHalf)
		second := attempt("2", txn.ViaHalf)
		s.Add(first)
		s.Add(second)

		s.attempts.decideAll(t.Context())
		w.Want(t, decide) // a database that is away is asked once

		s.attempts.remove(first)
		if s.Find("id") != second {
			t.Errorf("found %v, want the other one", s.Find("id"))
		}

		s.attempts.remove(second)
		if len(s.attempts.byID) > 0 {
			t.Error("it is not forgotten")
		}
	})
}
