//go:build full || long

package setups

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/rig"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestProxyIsNoNameserver: a RocketMQ proxy answers like a name server, and
// confirms END_TRANSACTION without executing it. While one is configured as a
// name server, alone or beside a real one, the service accepts no requests and
// gives the reason.
func TestProxyIsNoNameserver(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewPrivateEnv(t, devstack.Options{})

	// The proxy and the broker have just started, so their first answers are slow.
	e.UseDeadlines()
	e.Timing.ConnectTimeout = patient.Timeout
	e.Timing.SendTimeout = patient.Timeout

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, local: {handler: orders}}
  later: {topic: %[1]s, delivery: outbox, local: {sql: "select 1"}}
`, e.Topic))

	direct := e.Nameservers
	started, err := rig.StartProxy(t.Context(), stack)
	if err != nil {
		t.Fatal(err)
	}
	proxy := started.Remoting

	for _, transport := range e2e.Transports {
		for name, nameservers := range map[string][]string{
			"alone":                {proxy},
			"beside a name server": {direct[0], proxy},
		} {
			e.Transport = transport
			e.Nameservers = nameservers
			s := e.Start()
			assertRefusesAll(s, e.Topic, name)
			s.Stop() // the log is complete only now
			if log := s.Log.String(); !strings.Contains(log, `"level":"ERROR"`) ||
				!strings.Contains(log, "RocketMQ proxy") || !strings.Contains(log, proxy) {
				t.Errorf("%s: the log does not say which server is a proxy: %s", name, log)
			}
		}
	}

	n := e2e.NewNetwork(t, direct[0], nil)
	e.Transport = "native"
	e.Nameservers = []string{n.Addr()}
	s := e.Start().Ready()
	s.MustPost("/v1/orders", servicetest.Order("before", "k"), http.StatusCreated)

	n.Retarget(proxy)
	n.Cut()
	await.Success(t, time.Minute, func() error { return checkRefusing(s) })
	assertRefusesAll(s, e.Topic, "in place of a name server")

	n.Retarget(direct[0])
	n.Cut()
	s.Ready()
	s.MustPost("/v1/orders", servicetest.Order("after", "k"), http.StatusCreated)
	if got := e.CheckOrders(time.Minute); got != 2 {
		t.Errorf("%d orders are committed, want the 2 that were accepted", got)
	}
}

func checkRefusing(s *servicetest.Service) error {
	if status, text := s.Page("/readyz"); status != http.StatusServiceUnavailable ||
		!strings.Contains(text, "RocketMQ proxy") {
		return fmt.Errorf("/readyz: got %d %s, want 503 because of the proxy", status, text)
	}
	return nil
}

// assertRefusesAll posts one request of each sort, and expects that all are refused.
func assertRefusesAll(s *servicetest.Service, topic, when string) {
	s.T.Helper()
	if err := checkRefusing(s); err != nil {
		s.T.Errorf("%s: %v", when, err)
	}

	for path, body := range map[string]string{
		"/v1/orders":       servicetest.Order("refused", "k"),
		"/v1/transactions": `{"kind": "later", "id": "refused-too", "shard_key": "k", "payload": {}}`,
		"/v1/messages":     fmt.Sprintf(`{"topic": %q, "shard_key": "k", "body": {}}`, topic),
	} {
		if a := s.MustPost(path, body, http.StatusServiceUnavailable); a.Code != "broker_unavailable" ||
			!strings.Contains(a.Detail, "RocketMQ proxy") {
			s.T.Errorf("%s: POST %s: got %s", when, path, a.Raw)
		}
	}
}
