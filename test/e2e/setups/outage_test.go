package setups

import (
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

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
	s.AwaitNotReady("database")

	if err := postgres.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Ready()
	s.MustPost("/v1/orders", servicetest.Order("order-1", "k"), http.StatusCreated)
	if got := e.CheckOrders(servicetest.RecoverLimit); got != 2 {
		t.Errorf("%d transactions are committed, want 2", got)
	}
	s.Stop()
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
	s.AwaitNotReady("topic:no-such-topic")
	s.Unavailable(servicetest.Order("order-1", "k"), "broker_unavailable")
	if got := len(e.Committed()); got != 0 {
		t.Errorf("%d transactions are committed, want none", got)
	}
}

func TestNameserverByHostName(t *testing.T) {
	t.Parallel()
	for _, transport := range e2e.Transports {
		t.Run(transport, func(t *testing.T) {
			t.Parallel()
			e := servicetest.NewEnv(t)
			e.Transport = transport
			// A new slice: others share the old one.
			e.Nameservers = []string{strings.Replace(e.Nameservers[0], "127.0.0.1", "localhost", 1)}

			s := e.Start().Ready()
			s.MustPost("/v1/orders", servicetest.Order("", "k"), http.StatusCreated)
		})
	}
}
