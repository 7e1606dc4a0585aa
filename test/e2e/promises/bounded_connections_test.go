//go:build full || long

package promises

import (
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestBoundedByConnectionLimit: the role may have fewer connections than the pool's
// size, and another program has some of them.
func TestBoundedByConnectionLimit(t *testing.T) {
	t.Parallel()
	admin := stacktest.NewMigrated(t)
	limited := e2e.NewRole(t, admin, "connection limit 10 in role pg_read_all_data, pg_write_all_data")
	e2e.ExecIn(t, admin, `grant execute on all functions in schema txsvc to public`)
	e := servicetest.NewEnvOn(t, admin, stacktest.Shared(t).Nameservers)
	e.UseDeadlines()
	e.DatabaseURL = limited
	e.Config = e.WriteConfig(`
kinds:
  slow: {topic: ` + e.Topic + `, timeout: 20s, local: {isolation: read committed, sql: "select 1 from pg_sleep(0.05)"}}
`)

	if _, findings := e2e.RunDoctor(e); !e2e.HasFinding(findings, "warning", "database", "the server allows the role only 10") {
		t.Errorf("txsvc doctor: got %+v, want the role's limit", findings)
	}

	s := e.Start().Ready()
	var others []*pgx.Conn
	for range 2 {
		other, err := pgx.Connect(t.Context(), limited)
		if err != nil {
			t.Log(err) // the service was faster, which is allowed
			continue
		}
		others = append(others, other)
	}

	var all sync.WaitGroup
	for n := range 40 {
		all.Go(func() {
			body := fmt.Sprintf(`{"kind": "slow", "id": "n-%d", "shard_key": "k", "payload": {}}`, n)
			for _, want := range []int{http.StatusCreated, http.StatusCreated} {
				if a, err := s.Post("/v1/transactions", body); err != nil || a.HTTPStatus != want {
					t.Errorf("got %d %s (%v), want %d", a.HTTPStatus, a.Raw, err, want)
				}
			}
			if a, err := s.Get(fmt.Sprint("n-", n)); err != nil || a.State != "committed" {
				t.Errorf("GET: got %s (%v), want committed", a.Raw, err)
			}
		})
	}
	all.Wait()

	for _, other := range others {
		_ = other.Close(t.Context())
	}
	e.Start().Ready() // the first replica leaves connections to a second one

	full := e2e.NewRole(t, admin, "connection limit 0")
	_, findings := e2e.RunDoctor(e, "TXSVC_DATABASE_URL="+full)
	if !e2e.HasFinding(findings, "problem", "database", "no connection left") {
		t.Errorf("txsvc doctor without a connection: got %+v, want the cause", findings)
	}
}
