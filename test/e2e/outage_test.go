package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestBrokerDown(t *testing.T) {
	t.Parallel()
	for _, transport := range transports {
		t.Run(transport, func(t *testing.T) {
			t.Parallel()
			e, stack := servicetest.NewLentEnv(t, devstack.Options{})
			e.Transport = transport
			s := e.Start().Ready()
			s.MustPost("/v1/orders", servicetest.Order("before", "k"), http.StatusCreated)
			stack.Broker(0).Kill()
			s.Unavailable(servicetest.Order("order-1", "k"), "broker_unavailable")
			if got := len(e.Committed()); got != 1 {
				t.Errorf("%d transactions are committed, want the one before", got)
			}
			s.NotReady("broker-a")
			if err := stack.Broker(0).Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			s.Ready()
			await.Success(t, 20*time.Second, func() error { // rocketmq-client-go needs some time to connect again
				a, err := s.Post("/v1/orders", servicetest.Order("order-1", "k"))
				if err != nil || a.HTTPStatus != http.StatusCreated {
					return fmt.Errorf("%d %s (%v)", a.HTTPStatus, a.Raw, err)
				}
				return nil
			})
			if got := e.Settle(servicetest.RecoverLimit); got != 2 {
				t.Errorf("%d transactions are committed, want 2", got)
			}
			s.Stop()
		})
	}
}

// TestBrokerDiesAfterCommit: the broker does not answer END_TRANSACTION. When it is back, each message is delivered once.
func TestBrokerDiesAfterCommit(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	s := e.Start().Ready()
	const load = 200
	var wg sync.WaitGroup
	var mu sync.Mutex
	created, killed := 0, false
	for i := range load {
		wg.Go(func() {
			a, err := s.Post("/v1/orders", servicetest.Order(fmt.Sprint("order-", i), fmt.Sprint(i)))
			if err != nil {
				t.Error(err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if a.HTTPStatus == http.StatusCreated {
				created++
			}
			if created >= load/4 && !killed {
				killed = true
				stack.Broker(0).Kill()
			}
		})
	}
	wg.Wait()
	if err := stack.Broker(0).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Ready()
	if got := e.Settle(30 * time.Second); got < created {
		t.Errorf("%d transactions are committed, %d were answered so", got, created)
	}
}

// TestBrokerPaused: when a paused broker wakes up, it executes the END_TRANSACTIONs in its sockets. The service must not have
// sent any of them twice.
func TestBrokerPaused(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewLentEnv(t, devstack.Options{})
	s := e.Start().Ready()
	const load = 64
	release := e.Hold("all")
	defer release()
	var wg sync.WaitGroup
	for i := range load {
		wg.Go(func() {
			a, err := s.Post("/v1/transactions", slow(fmt.Sprint("order-", i), "all"))
			if err != nil || a.HTTPStatus != http.StatusCreated || a.State != "committed" {
				t.Errorf("got %d %s (%v), want a committed transaction", a.HTTPStatus, a.Raw, err)
			}
		})
	}
	await.Success(t, 10*time.Second, func() error { // all half messages are stored, and all local transactions wait
		var waiting int
		if err := e.DB.QueryRow(context.Background(), `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted
			AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`).Scan(&waiting); err != nil {
			return err
		}
		if got := s.Metric(`txsvc_stage_seconds_count{kind="slow",stage="half"}`); got < load || waiting == 0 {
			return fmt.Errorf("%v half messages, %d waiting", got, waiting)
		}
		return nil
	})
	stack.Broker(0).Pause()
	release()
	wg.Wait()
	stack.Broker(0).Resume()
	if got := e.Check(40*time.Second, servicetest.Scope{Rows: `true`}); got != load {
		t.Errorf("%d transactions are committed, want %d", got, load)
	}
}

func TestDatabaseDown(t *testing.T) {
	t.Parallel()
	e, postgres := servicetest.NewLentDatabaseEnv(t, servicetest.ImpatientBrokers(t))
	s := e.Start().Ready()
	s.MustPost("/v1/orders", servicetest.Order("before", "k"), http.StatusCreated)
	if err := postgres.StopImmediate(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Unavailable(servicetest.Order("order-1", "k"), "database_unavailable")
	s.Unavailable(servicetest.Order("", "k"), "database_unavailable")
	s.NotReady("database")
	if err := postgres.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Ready()
	s.MustPost("/v1/orders", servicetest.Order("order-1", "k"), http.StatusCreated)
	if got := e.Settle(servicetest.RecoverLimit); got != 2 {
		t.Errorf("%d transactions are committed, want 2", got)
	}
	s.Stop()
}

// TestDatabaseDiesUnderLoad: PostgreSQL stops while sessions commit. Every answer has to be true.
func TestDatabaseDiesUnderLoad(t *testing.T) {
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
	e.Settle(30 * time.Second)
	committed := e.Committed()
	for id := range created {
		if _, ok := committed[id]; !ok {
			t.Errorf("%s was answered committed and is not there", id)
		}
	}
	for i := range load { // every id can be posted again, and gets a true answer
		id := fmt.Sprint("order-", i)
		_, was := committed[id]
		await.Success(t, 30*time.Second, func() error { // the answer is "unknown" until the service has found out the outcome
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
	if got := e.Settle(30 * time.Second); got != load {
		t.Errorf("%d transactions are committed, want %d", got, load)
	}
}

func TestTopicMissing(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(`
kinds:
  order.create:
    path: /v1/orders
    topic: no-such-topic
    local: {handler: orders}
`)
	s := e.Start()
	s.NotReady("topic:no-such-topic")
	s.Unavailable(servicetest.Order("order-1", "k"), "broker_unavailable")
	if got := len(e.Committed()); got != 0 {
		t.Errorf("%d transactions are committed, want none", got)
	}
}

func TestNameserverByHostName(t *testing.T) {
	t.Parallel()
	for _, transport := range transports {
		t.Run(transport, func(t *testing.T) {
			t.Parallel()
			e := servicetest.NewEnv(t)
			e.Transport = transport
			e.Nameservers = []string{strings.Replace(e.Nameservers[0], "127.0.0.1", "localhost", 1)} // a new slice: others share the old one
			s := e.Start().Ready()
			s.MustPost("/v1/orders", servicetest.Order("", "k"), http.StatusCreated)
		})
	}
}
