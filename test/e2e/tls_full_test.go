//go:build full || long

package e2e

import (
	"net/http"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/ca"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestRocketMQOverTLS: a name server and a broker demand a certificate from
// clients with TLS. RocketMQ's own tools connect without TLS.
func TestRocketMQOverTLS(t *testing.T) {
	t.Parallel()
	dir, options := brokerTLS(t)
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

// brokerTLS returns a directory with certificates, and the options with which
// RocketMQ's servers use them.
func brokerTLS(t *testing.T) (string, []string) {
	t.Helper()
	issuer := ca.New(t)
	broker := issuer.Issue(t, "broker", "127.0.0.1")
	own := issuer.Issue(t, "txsvc")
	dir := writeFiles(t, map[string][]byte{
		"ca":       issuer.PEM,
		"others":   ca.New(t).PEM,
		"cert":     broker.Cert,
		"key":      broker.Key,
		"own-cert": own.Cert,
		"own-key":  own.Key,
	})

	return dir, []string{
		"-Dtls.server.mode=permissive", "-Dtls.test.mode.enable=false",
		"-Dtls.server.certPath=" + dir + "/cert", "-Dtls.server.keyPath=" + dir + "/key",
		"-Dtls.server.need.client.auth=require", "-Dtls.server.authClient=true",
		"-Dtls.server.trustCertPath=" + dir + "/ca",
	}
}
