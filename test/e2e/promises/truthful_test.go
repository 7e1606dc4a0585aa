package promises

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestTruthfulWhenDatabaseDies: PostgreSQL stops while sessions commit. Every
// answer has to be true.
func TestTruthfulWhenDatabaseDies(t *testing.T) {
	t.Parallel()
	e, postgres := servicetest.NewLentDatabaseEnv(t, servicetest.ImpatientBrokers(t))
	s := e.Start().Ready()

	const load = 300
	var wg sync.WaitGroup
	var mu sync.Mutex
	created := make(map[string]bool)
	stopped := make(chan struct{})
	stop := sync.OnceFunc(func() { close(stopped) })
	slots := make(chan struct{}, 32)
	for i := range load {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()

			id := fmt.Sprint("order-", i)
			a, err := s.Post("/v1/orders", servicetest.Order(id, "k"))
			if err != nil {
				t.Error(err)
				return
			}

			mu.Lock()
			defer mu.Unlock()
			switch {
			case a.HTTPStatus == http.StatusCreated:
				created[id] = true
			case a.HTTPStatus == http.StatusAccepted && a.State == "unknown":
			case a.HTTPStatus == http.StatusServiceUnavailable:
			default:
				t.Errorf("got %d %s", a.HTTPStatus, a.Raw)
			}
			if len(created) >= load/4 {
				stop()
			}
		})
	}

	select {
	case <-stopped:
	case <-time.After(time.Minute):
		t.Error("fewer than a quarter of the requests were answered 201")
	}
	if err := postgres.StopImmediate(t.Context()); err != nil {
		t.Fatal(err)
	}
	wg.Wait()

	if err := postgres.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Ready()
	e.CheckOrders(30 * time.Second)

	committed := e.Committed()
	for id := range created {
		if _, ok := committed[id]; !ok {
			t.Errorf("%s was answered committed and is not there", id)
		}
	}

	for i := range load { // every id can be posted again, and gets a true answer
		id := fmt.Sprint("order-", i)
		_, was := committed[id]
		// The answer is "unknown" until the service has found out the outcome.
		await.Success(t, 30*time.Second, func() error {
			a, err := s.Post("/v1/orders", servicetest.Order(id, "k"))
			switch {
			case err != nil:
				return err
			case a.HTTPStatus == http.StatusAccepted && a.State == "unknown":
				return fmt.Errorf("%s is still unknown", id)
			case a.HTTPStatus != http.StatusCreated || a.Replayed != was:
				t.Errorf("%s again: got %d %s, it had committed: %t", id, a.HTTPStatus, a.Raw, was)
			}
			return nil
		})
	}

	if got := e.CheckOrders(30 * time.Second); got != load {
		t.Errorf("%d transactions are committed, want %d", got, load)
	}
}
