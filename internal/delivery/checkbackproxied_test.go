package delivery

import (
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// TestCheckbackBehindProxy: the service commits the half messages of every txsvc
// behind a proxy, whatever its database says, and never decides another one.
func TestCheckbackBehindProxy(t *testing.T) {
	const commit, answered = "commit half", "event checkback of 1: "

	for name, tc := range map[string]struct {
		world      *world
		id         string
		fromOutbox bool
		want       []string
	}{
		"delivered": {&world{Resolution: txn.ResolutionDelivered}, "1", true, []string{commit, answered + "commit"}},
		"no row":    {&world{Resolution: txn.ResolutionRollback}, "1", true, []string{commit, answered + "commit"}},

		"a message without a transaction": {&world{}, "", true, []string{commit}},
		"another database's":              {&world{Foreign: true}, "1", true, []string{commit}},
		"sent before its transaction":     {&world{}, "1", false, nil},
		"another producer's":              {&world{Foreign: true}, "", false, nil},

		"the database is down": {&world{OwnErr: deliverytest.ErrAway}, "1", true, []string{commit}},
		"the proxy is down": {
			&world{SendErrs: []error{deliverytest.ErrAway}}, "1", true, []string{commit, answered + "unknown"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := setup(tc.world, func(p *Ports) { p.Index = nil })

			m := txn.Message{TxID: tc.id, Topic: "t"}
			s.Checkback(t.Context(), m, txn.Half{UniqKey: "half", FromCheck: true, FromOutbox: tc.fromOutbox})

			tc.world.Want(t, tc.want...)
			if got := s.Degraded(); len(got) > 0 {
				t.Errorf("got %v, want a service that is not degraded", got)
			}
		})
	}
}

// TestProbeBehindProxyIsRolledBack: a probe whose rollback got lost never becomes visible.
func TestProbeBehindProxyIsRolledBack(t *testing.T) {
	w := &world{}
	s := setup(w, func(p *Ports) { p.Index = nil })

	s.Checkback(t.Context(), txn.Message{Kind: txn.ProbeKind, Topic: "t"}, txn.Half{UniqKey: "half", FromCheck: true})

	w.Want(t, "rollback half")
}
