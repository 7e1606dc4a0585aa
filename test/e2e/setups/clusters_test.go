//go:build full || long

package setups

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestSharedNameserver: another team's cluster uses the same name server. Its
// broker gets none of our topics, and its failure does not show in /readyz.
func TestSharedNameserver(t *testing.T) {
	t.Parallel()
	e, stack := servicetest.NewPrivateEnv(t, devstack.Options{})

	ports, err := devstack.FreePorts(1, -2, 0, 1)
	if err != nil {
		t.Fatal(err)
	}
	other := stack.Add(stack.BrokerSpec("broker-x", "broker-x", ports[0],
		map[string]string{"brokerClusterName": "Other"}))
	if err := other.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	if err := e.MQ.Admin().CreateTopic(t.Context(), "both", 2); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		args, want string
		fails      bool
	}{
		{"ours", "several clusters (DefaultCluster, Other): choose one with --cluster", true},
		{"ours --cluster Nope", `no master of the cluster "Nope", only of DefaultCluster, Other`, true},
		{"ours --cluster DefaultCluster", "topic ours was created with 8 queues", false},
		{"ours", "topic ours exists with 8 queues", false},
		{"ours --cluster Other", "exists only outside the cluster Other, on broker-a", true},
		{"both --cluster DefaultCluster", "warning: topic both is also on broker-x", false},
	} {
		assertTopicsCreate(e, step.args, step.want, step.fails)
	}
	if route, err := e.MQ.RefreshRoute(t.Context(), "ours"); err != nil || len(route.Queues) != 1 ||
		route.Queues[0].Broker != "broker-a" {
		t.Errorf("got the route %+v (%v), want only broker-a", route, err)
	}

	// The second service has a topic on broker-x, so it must report the failure.
	ours := e.Start().Ready()
	both := e.Start("TXSVC_CONFIG=" + e.WriteConfig("topics: {both: {}}")).Ready()
	if _, findings := e2e.RunDoctor(e); !e2e.HasFinding(findings, "note", "broker:broker-x", "none of the configured topics") {
		t.Errorf("doctor: got %+v, want broker-x left out", findings)
	}

	other.Kill()
	both.AwaitDegraded("broker:broker-x", "")
	await.True(t, servicetest.ReadyTimeout, "the route without broker-x", func() bool {
		_, text := both.Page("/readyz")
		return strings.Contains(text, `"detail":"2 queues`)
	})
	both.AwaitDegraded("broker:broker-x", "")
	both.Stop()

	await.Success(t, servicetest.ReadyTimeout, func() error {
		if _, text := ours.Page("/readyz"); !strings.Contains(text, `"status":"ready"`) ||
			strings.Contains(text, "broker-x") {
			return fmt.Errorf("/readyz: got %s, want it ready, without broker-x", text)
		}
		return nil
	})

	// A pending message makes the broker ours.
	ours.MustPost("/v1/orders", servicetest.Order("moved", "key"), http.StatusCreated)
	e.AwaitDelivered()
	e.Exec(`UPDATE txsvc.transactions SET delivery = 'pending', delivered_at = NULL, broker = 'broker-x',
		lease_until = now() + interval '1 hour'`)
	ours.AwaitDegraded("broker:broker-x", "")

	// When the broker joins our cluster, our topics are on only some masters,
	// as after a master has refused to create them.
	other.Reconfigure(stack.BrokerSpec("broker-x", "broker-x", ports[0], nil))
	if err := other.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	file := e.WriteConfig("topics: {ours: {}, remaining: {}}")
	assertTopicsCreate(e, "--config "+file, "topic ours: it is on broker-a, but missing on broker-x", true)
	assertTopicsCreate(e, "remaining", "topic remaining exists with 8 queues", false)
}

func assertTopicsCreate(e *servicetest.Env, args, want string, fails bool) {
	e.T.Helper()

	env := []string{"TXSVC_NAMESERVERS=" + strings.Join(e.Nameservers, ",")}
	out, err := servicetest.Command(e.T, env, strings.Fields("topics create "+args)...)
	if (err != nil) != fails || !strings.Contains(out, want) {
		e.T.Errorf("txsvc topics create %s: got %q (%v), want %q", args, out, err, want)
	}
}
