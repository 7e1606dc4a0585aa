//go:build full || long

package setups

import (
	"fmt"
	"net/http"
	"os"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestNameLeadsToNewNameserver: the name server's address leads to a new one,
// and the old one runs on without its broker. Both transports find the new
// broker, although their connections to the old name server still work.
func TestNameLeadsToNewNameserver(t *testing.T) {
	t.Parallel()
	old, databaseURL := stacktest.Lent(t, devstack.Options{})
	name := e2e.NewNetwork(t, old.Nameservers()[0], nil)
	before := &servicetest.Env{T: t, DatabaseURL: databaseURL, Nameservers: old.Nameservers(), Group: "before"}
	before.Connect(remoting.Config{})

	services := make(map[*servicetest.Env]*servicetest.Service)
	for _, transport := range []string{"native", "library"} {
		e := servicetest.NewEnv(t)
		if err := before.MQ.Admin().CreateTopic(t.Context(), e.Topic, servicetest.Queues); err != nil {
			t.Fatal(err)
		}
		e.Transport = transport
		e.Nameservers = []string{name.Addr()}
		services[e] = e.Start().Ready()
		services[e].MustPost("/v1/orders", servicetest.Order("before", "key"), http.StatusCreated)
	}

	name.Retarget(stacktest.Shared(t).Nameservers[0])
	old.Broker(0).Kill()
	for e, s := range services {
		await.Success(t, servicetest.ReadyTimeout, func() error {
			if a, err := s.Post("/v1/orders", servicetest.Order("after", "key")); err != nil || a.State != "committed" {
				return fmt.Errorf("%s: got %s, %v, want it committed", e.Transport, a.Raw, err)
			}
			return nil
		})
		await.True(t, servicetest.ReadyTimeout, "the message at the new broker", func() bool {
			return len(e.Visible()["after"]) == 1
		})
	}
}

// TestReloadWithoutNameserver: while the name server is away, requests work
// from the known routes, also after a reload of the same file and of a changed
// one.
func TestReloadWithoutNameserver(t *testing.T) {
	t.Parallel()
	for _, transport := range []string{"native", "library"} {
		t.Run(transport, func(t *testing.T) {
			t.Parallel()
			e := e2e.WithCountedKinds(servicetest.NewEnv(t))
			name := e2e.NewNetwork(t, e.Nameservers[0], nil)
			e.Transport = transport
			e.Nameservers = []string{name.Addr()}
			s := e.Start().Ready()
			s.MustPost("/v1/transactions", e2e.CountedRequest("half", "first", "key"), http.StatusCreated)
			name.Close()

			for i, more := range []string{
				"",
				fmt.Sprintf("  new: {topic: %s, local: {sql: select 1}}\n"+
					"  lost: {topic: unknown, local: {sql: select 1}}\n", e.Topic),
			} {
				text := fmt.Appendf(nil, e2e.CountedKinds+more, e.Topic, e2e.CountSQL)
				if err := os.WriteFile(e.Config, text, 0o600); err != nil {
					t.Fatal(err)
				}
				e2e.ReloadService(s)

				for _, kind := range []string{"half", "outbox", "unordered"} {
					s.MustPost("/v1/transactions", e2e.CountedRequest(kind, fmt.Sprint(kind, i), "key"), http.StatusCreated)
				}
			}

			if got := e.CheckInOrder(servicetest.RecoverLimit); got != 7 {
				t.Errorf("got %d messages, want 7", got)
			}
		})
	}
}
