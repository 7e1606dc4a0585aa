package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// TestProxyIsNoNameserver: a RocketMQ proxy answers like a name server, and confirms END_TRANSACTION without executing it. While
// one is configured as a name server, alone or beside a real one, the service accepts no requests and gives the reason.
func TestProxyIsNoNameserver(t *testing.T) {
	t.Parallel()
	e, stack := newPrivateEnv(t, devstack.Options{})
	e.config = e.writeConfig(fmt.Sprintf(`
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, local: {handler: orders}}
  later: {topic: %[1]s, delivery: outbox, local: {sql: "select 1"}}
`, e.topic))
	real := e.nameservers
	started, err := rig.StartProxy(t.Context(), stack)
	if err != nil {
		t.Fatal(err)
	}
	proxy := started.Remoting
	for _, transport := range transports {
		for name, nameservers := range map[string][]string{"alone": {proxy}, "beside a name server": {real[0], proxy}} {
			e.transport, e.nameservers = transport, nameservers
			s := e.start()
			s.refusesAll(e.topic, name)
			s.stop() // the log is complete only now
			if log := s.log.String(); !strings.Contains(log, `"level":"ERROR"`) || !strings.Contains(log, "RocketMQ proxy") || !strings.Contains(log, proxy) {
				t.Errorf("%s: the log does not say which server is a proxy: %s", name, log)
			}
		}
	}

	n := newNetwork(t, real[0], nil)
	e.transport, e.nameservers = "native", []string{n.Addr()}
	s := e.start().ready()
	s.mustPost("/v1/orders", order("before", "k"), http.StatusCreated)
	n.Retarget(proxy)
	n.Cut()
	await.Success(t, time.Minute, func() error { return s.isRefusing() })
	s.refusesAll(e.topic, "in place of a name server")
	n.Retarget(real[0])
	n.Cut()
	s.ready()
	s.mustPost("/v1/orders", order("after", "k"), http.StatusCreated)
	if got := e.settle(time.Minute); got != 2 {
		t.Errorf("%d orders are committed, want the 2 that were accepted", got)
	}
}

func (s *service) isRefusing() error {
	if status, text := s.page("/readyz"); status != http.StatusServiceUnavailable || !strings.Contains(text, "RocketMQ proxy") {
		return fmt.Errorf("/readyz: got %d %s, want 503 because of the proxy", status, text)
	}
	return nil
}

// refusesAll posts one request of each sort, and expects that all are refused.
func (s *service) refusesAll(topic, when string) {
	s.t.Helper()
	if err := s.isRefusing(); err != nil {
		s.t.Errorf("%s: %v", when, err)
	}
	for path, body := range map[string]string{
		"/v1/orders":       order("refused", "k"),
		"/v1/transactions": `{"kind": "later", "id": "refused-too", "shard_key": "k", "payload": {}}`,
		"/v1/messages":     fmt.Sprintf(`{"topic": %q, "shard_key": "k", "body": {}}`, topic),
	} {
		if a := s.mustPost(path, body, http.StatusServiceUnavailable); a.Code != "broker_unavailable" || !strings.Contains(a.Detail, "RocketMQ proxy") {
			s.t.Errorf("%s: POST %s: got %s", when, path, a.Raw)
		}
	}
}
