//go:build full || long

package setups

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestBrokerDown(t *testing.T) {
	t.Parallel()
	for _, transport := range e2e.Transports {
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
			s.AwaitNotReady("broker-a")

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

			if got := e.CheckOrders(servicetest.RecoverLimit); got != 2 {
				t.Errorf("%d transactions are committed, want 2", got)
			}
			s.Stop()
		})
	}
}
