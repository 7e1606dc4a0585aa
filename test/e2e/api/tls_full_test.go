//go:build full || long

package api

import (
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestRocketMQOverTLS: a name server and a broker demand a certificate from
// clients with TLS. RocketMQ's own tools connect without TLS.
func TestRocketMQOverTLS(t *testing.T) {
	t.Parallel()
	dir, options := e2e.BrokerTLS(t)
	e, _ := servicetest.NewPrivateEnv(t, devstack.Options{JavaOptions: options})
	roots := "TXSVC_ROCKETMQ_TLS_CA=" + dir
	pair := []string{"TXSVC_ROCKETMQ_TLS_CERT=" + dir + "/own-cert", "TXSVC_ROCKETMQ_TLS_KEY=" + dir + "/own-key"}

	s := e.Start(append(pair, roots+"/ca")...).Ready()
	if a := s.MustPost("/v1/orders", servicetest.Order("o-1", "acme"), http.StatusCreated); a.Delivery != "delivered" {
		t.Errorf("got %s, want it delivered", a.Raw)
	}

	e.Start(roots + "/ca").AwaitNotReady("nameserver") // the service has no certificate
	// Another authority has issued the broker's certificate.
	e.Start(append(pair, roots+"/others")...).AwaitNotReady("nameserver")
}
