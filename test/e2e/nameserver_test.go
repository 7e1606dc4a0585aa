package e2e

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/txsvc/txsvc/internal/cli/devstack"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestNameLeadsToNewNameserver: the name server's address leads to a new one, and the old one runs on without its broker. Both
// transports find the new broker, although their connections to the old name server still work.
func TestNameLeadsToNewNameserver(t *testing.T) {
	t.Parallel()
	old, databaseURL := stacktest.Lent(t, devstack.Options{})
	name := newNetwork(t, old.Nameservers()[0], nil)
	before := &env{t: t, databaseURL: databaseURL, nameservers: old.Nameservers(), group: "before"}
	before.connect(remoting.Config{})
	services := make(map[*env]*service)
	for _, transport := range []string{"native", "library"} {
		e := newEnv(t)
		if err := before.mq.Admin().CreateTopic(t.Context(), e.topic, queues); err != nil {
			t.Fatal(err)
		}
		e.transport, e.nameservers = transport, []string{name.Addr()}
		services[e] = e.start().ready()
		services[e].mustPost("/v1/orders", order("before", "key"), http.StatusCreated)
	}

	name.Retarget(stacktest.Shared(t).Nameservers[0])
	old.Broker(0).Kill()
	for e, s := range services {
		await.Success(t, readyTimeout, func() error {
			if a, err := s.post("/v1/orders", order("after", "key")); err != nil || a.State != "committed" {
				return fmt.Errorf("%s: got %s, %v, want it committed", e.transport, a.Raw, err)
			}
			return nil
		})
		await.True(t, readyTimeout, "the message at the new broker", func() bool { return len(e.visible()["after"]) == 1 })
	}
}

// TestReloadWithoutNameserver: while the name server is away, requests work from the known routes, also after a reload of the same
// file and of a changed one.
func TestReloadWithoutNameserver(t *testing.T) {
	t.Parallel()
	for _, transport := range []string{"native", "library"} {
		t.Run(transport, func(t *testing.T) {
			t.Parallel()
			e := newEnv(t).counted()
			name := newNetwork(t, e.nameservers[0], nil)
			e.transport, e.nameservers = transport, []string{name.Addr()}
			s := e.start().ready()
			s.mustPost("/v1/transactions", numbered("half", "first", "key"), http.StatusCreated)
			name.Close()

			for i, more := range []string{"", fmt.Sprintf("  new: {topic: %s, local: {sql: select 1}}\n  lost: {topic: unknown, local: {sql: select 1}}\n", e.topic)} {
				if err := os.WriteFile(e.config, fmt.Appendf(nil, countedKinds+more, e.topic, countSQL), 0o600); err != nil {
					t.Fatal(err)
				}
				s.reload()
				for _, kind := range []string{"half", "outbox", "unordered"} {
					s.mustPost("/v1/transactions", numbered(kind, fmt.Sprint(kind, i), "key"), http.StatusCreated)
				}
			}
			if got := e.settleInOrder(recoverLimit); got != 7 {
				t.Errorf("got %d messages, want 7", got)
			}
		})
	}
}

// reload makes the service read its configuration again, and waits until it has.
func (s *service) reload() {
	s.t.Helper()
	const done = "the kinds were read again"
	before := strings.Count(s.log.String(), done)
	s.signal(syscall.SIGHUP)
	s.awaitLog(done, before+1)
}
