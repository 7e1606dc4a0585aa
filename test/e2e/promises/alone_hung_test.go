//go:build full || long

package promises

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestAloneWhileTransactionsHang: more local transactions than the pool has
// connections wait for one lock. The service still answers requests about known
// ids at once, runs other kinds, and delivers earlier transactions.
func TestAloneWhileTransactionsHang(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.UseDeadlines()

	const before = 5
	e.ShortenLease()
	e2e.DieAfterCommits(e, before)
	s := e.Start().Ready()

	release := e.Hold("k")
	defer release()
	var wg sync.WaitGroup
	for i := range 60 {
		wg.Go(func() {
			a, err := s.Post("/v1/transactions", e2e.SlowRequest(fmt.Sprint("hung-", i), "k"))
			if err != nil || a.HTTPStatus != http.StatusCreated && a.HTTPStatus != http.StatusServiceUnavailable {
				t.Errorf("got %d %s (%v), want 201 or 503", a.HTTPStatus, a.Raw, err)
			}
		})
	}

	await.Success(t, 15*time.Second, func() error {
		var waiting int
		err := e.DB.QueryRow(t.Context(), `SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND application_name = 'txsvc' AND wait_event_type = 'Lock'`).Scan(&waiting)
		if got := s.Metric(`txsvc_stage_seconds_count{kind="slow",stage="half"}`); err != nil || waiting < 25 || got < 60 {
			return fmt.Errorf("%d local transactions hang, %v half messages are stored (%v)", waiting, got, err)
		}
		return nil
	})

	if a, err := s.Get("order-0"); err != nil || a.HTTPStatus != http.StatusOK {
		t.Errorf("GET: got %d %s (%v), want 200", a.HTTPStatus, a.Raw, err)
	}
	if a := s.MustPost("/v1/orders", servicetest.Order("order-0", "0"), http.StatusCreated); !a.Replayed {
		t.Error("the answer of before is not given again")
	}
	s.Ready()
	s.MustPost("/v1/orders", servicetest.Order("new", "x"), http.StatusCreated)

	if got := e.CheckOrders(servicetest.RecoverLimit); got != before+1 {
		t.Errorf("%d orders are committed, want %d", got, before+1)
	}

	release()
	wg.Wait()
}
