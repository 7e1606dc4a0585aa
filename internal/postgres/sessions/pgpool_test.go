//go:build full || long

package sessions_test

import (
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// The service works behind Pgpool-II only if all its reads reach the primary.
func TestPgpool(t *testing.T) {
	t.Parallel()
	const (
		balances = "load_balance_mode = on"
		balanced = "Pgpool-II may send the service's reads to a standby, because load_balance_mode is on"
	)

	for name, tt := range map[string]struct {
		settings []string
		bouncer  bool // PgBouncer stands in front of Pgpool-II
		refusal  string
	}{
		"primary only":     {settings: []string{"load_balance_mode = off"}},
		"redirected":       {settings: []string{balances, "app_name_redirect_preference_list = 'txsvc:primary,a:standby'"}},
		"balanced":         {settings: []string{balances}, refusal: balanced},
		"behind PgBouncer": {settings: []string{balances}, bouncer: true, refusal: balanced},
		"partly redirected": {
			settings: []string{balances, "app_name_redirect_preference_list = 'txsvc:primary(0.5)'"}, refusal: balanced,
		},
		"cached": {
			settings: []string{"load_balance_mode = off", "memory_cache_enabled = on"},
			refusal:  "Pgpool-II may answer the service's reads from its cache",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := pgtest.New(t, pgtest.WithoutResidueCheck(), pgtest.WithURL(func(database string) string {
				url := pgtest.Pgpool(t, database, tt.settings...)
				if tt.bouncer {
					return pgtest.PgBouncer(t, url, "transaction")
				}
				return url
			}))

			err := e.Store.Check(t.Context())
			outcome := e.Store.Run(t.Context(), pgtest.Attempt("orders", "tx-1", pgtest.Order))

			if tt.refusal == "" {
				if err != nil {
					t.Errorf("check: %v", err)
				}
				pgtest.WantKind(t, outcome, txn.OutcomeCommitted)
				return
			}

			if err == nil || !strings.HasPrefix(err.Error(), tt.refusal) {
				t.Errorf("check: got %v, want %s", err, tt.refusal)
			}
			pgtest.WantFailed(t, outcome, txn.CodeDatabaseUnavailable, tt.refusal)
		})
	}
}
