//go:build full || long

package promises

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// newStandbyEnv returns an environment with a synchronous standby, and with a
// broker that sends early check-backs.
func newStandbyEnv(t *testing.T) (e *servicetest.Env, primary, standby *rig.Server) {
	t.Helper()
	s := stacktest.Private(t, devstack.Options{DatabaseOnly: true})
	primary, standby, err := rig.Servers(s)
	if err != nil {
		t.Fatal(err)
	}

	e = servicetest.NewEnvMigrating(t, rig.EitherURL(primary, standby), servicetest.ImpatientBrokers(t))
	e.UseDeadlines()
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  order.create:
    path: /v1/orders
    topic: %s
    timeout: 1s
    local: {handler: orders}
`, e.Topic))

	if err := standby.Follow(t.Context(), primary); err != nil {
		t.Fatal(err)
	}
	if err := primary.WaitForStandby(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	return e, primary, standby
}

// awaitState waits until GET returns this state and delivery.
func awaitState(s *servicetest.Service, id, state, delivery string) {
	s.T.Helper()
	await.Success(s.T, 60*time.Second, func() error {
		a, err := s.Get(id)
		if err == nil && (a.State != state || a.Delivery != delivery) {
			err = fmt.Errorf("GET %s: got %d %s", id, a.HTTPStatus, a.Raw)
		}
		return err
	})
}

// No answer says "committed" and no message is visible before the standby has
// confirmed the COMMIT. When the standby takes over, transactions that it did
// not get have never existed.
func TestTruthfulWithSynchronousStandby(t *testing.T) {
	t.Parallel()
	e, primary, standby := newStandbyEnv(t)
	s := e.Start().Ready()
	other := e.Start().Ready()
	e2e.AwaitReadiness(s, http.StatusOK, `"standbys","ok":true`)

	// On a busy machine, even a healthy database can miss the kind's timeout.
	timedOut := []string{"nothing was changed", "a request with the same id is still running"}
	e2e.AwaitCreated(s, "/v1/orders", servicetest.Order("before", "k"), timedOut...)

	standby.Kill()
	postUnconfirmed := func(id string) {
		t.Helper()
		answers := make(chan servicetest.Answer, 12)
		var posts sync.WaitGroup
		for i := range cap(answers) {
			posts.Go(func() {
				a, err := []*servicetest.Service{s, other}[i%2].Post("/v1/orders", servicetest.Order(id, "k"))
				if err != nil {
					t.Error(err)
				}
				answers <- a
			})
		}
		posts.Wait()
		close(answers)

		unknown := 0
		for a := range answers {
			switch {
			case a.HTTPStatus == http.StatusAccepted && a.State == "unknown":
				unknown++
			case a.HTTPStatus != http.StatusConflict || a.Code != "conflict": // the first request is still running
				t.Errorf("one of the first posts of %s: got %d %s", id, a.HTTPStatus, a.Raw)
			}
		}
		if unknown == 0 {
			t.Errorf("no first post of %s was answered unknown", id)
		}

		for _, one := range []*servicetest.Service{s, other} {
			again, err := one.Post("/v1/orders", servicetest.Order(id, "k"))
			if err != nil || again.State != "unknown" && again.HTTPStatus != http.StatusConflict {
				t.Errorf("again %s: got %d %s, %v", id, again.HTTPStatus, again.Raw, err)
			}
			if a, err := one.Get(id); err != nil || a.State != "unknown" && a.HTTPStatus != http.StatusNotFound {
				t.Errorf("GET %s: got %d %s, %v", id, a.HTTPStatus, a.Raw, err)
			}
		}
		if !saysUnknown(id, s, other) {
			t.Errorf("GET %s: neither says that it is not known", id)
		}
	}

	postUnconfirmed("left")
	e2e.AwaitReadiness(s, http.StatusServiceUnavailable,
		`"standbys","ok":false,"detail":"no synchronous standby confirms commits"`)

	cancelCommits(e, "left") // others now see the rows, but no standby has confirmed them
	for _, one := range []*servicetest.Service{s, other} {
		if a, err := one.Get("left"); err != nil || a.State != "unknown" {
			t.Errorf("GET of what is seen and not confirmed: got %d %s, %v", a.HTTPStatus, a.Raw, err)
		}
		if a, err := one.Post("/v1/orders", servicetest.Order("left", "k")); err != nil ||
			a.HTTPStatus != http.StatusAccepted || a.State != "unknown" {
			t.Errorf("again: got %d %s, %v", a.HTTPStatus, a.Raw, err)
		}
	}

	asked := s.Metric(`txsvc_checkbacks_total`) + other.Metric(`txsvc_checkbacks_total`)
	await.Success(t, 60*time.Second, func() error {
		if s.Metric(`txsvc_checkbacks_total`)+other.Metric(`txsvc_checkbacks_total`) < asked+2 {
			return errors.New("no check-backs")
		}
		return nil
	})
	if n := len(e.Visible()["left"]); n != 0 {
		t.Errorf("visible %d times, and not confirmed", n)
	}

	if err := standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitState(s, "left", "committed", "delivered")
	e2e.AwaitReadiness(s, http.StatusOK, `"standbys","ok":true`)

	standby.Kill()
	postUnconfirmed("lost")
	primary.Kill()
	if err := standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := standby.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}

	s.Ready()
	other.Ready()
	awaitState(s, "lost", "rolled_back", "none")
	for _, id := range []string{"before", "left"} {
		awaitState(other, id, "committed", "delivered")
	}
	if n := len(e.Visible()["lost"]); n != 0 {
		t.Errorf("visible %d times, and lost", n)
	}

	again := e2e.AwaitCreated(s, "/v1/orders", servicetest.Order("lost", "k"), timedOut...)
	if again.Replayed {
		t.Errorf("what was lost is repeated: %s", again.Raw)
	}

	s.Stop()
	e.CheckOrders(60 * time.Second)
}

// saysUnknown reports whether one of the replicas answers "unknown". Only the
// one that has sent the COMMIT does.
func saysUnknown(id string, replicas ...*servicetest.Service) bool {
	return slices.ContainsFunc(replicas, func(s *servicetest.Service) bool {
		a, err := s.Get(id)
		return err == nil && a.State == "unknown"
	})
}

// cancelCommits cancels the COMMITs that wait for the standby, as an operator
// might. It returns when other sessions can see the row with this id.
func cancelCommits(e *servicetest.Env, id string) {
	e.T.Helper()
	n := 0
	if err := e.DB.QueryRow(context.Background(), `SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity
		WHERE wait_event = 'SyncRep' AND query LIKE 'COMMIT%'`).Scan(&n); err != nil || n == 0 {
		e.T.Fatalf("cancelled %d COMMITs, %v", n, err)
	}

	await.Success(e.T, servicetest.ReadyTimeout, func() error {
		seen := false
		err := e.DB.QueryRow(context.Background(), `SELECT EXISTS (SELECT FROM txsvc.transactions WHERE id = $1)`,
			id).Scan(&seen)
		if err == nil && !seen {
			err = errors.New("the row is not seen")
		}
		return err
	})
}
