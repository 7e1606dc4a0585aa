//go:build full || long

package api

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestSchemathesis runs the API fuzzer Schemathesis with all its checks and an
// API key. The fuzzer generates requests from /openapi.yaml, follows the links
// there, and checks the answers. The seed is fixed, so that a failure can be
// repeated.
func TestSchemathesis(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)

	// The examples in openapi.yaml use the topic "orders". Create it, so that
	// some of their messages are really sent.
	if err := e.MQ.Admin().CreateTopic(t.Context(), "orders", servicetest.Queues); err != nil {
		t.Fatal(err)
	}

	// Schemathesis takes names of kinds from GET /v1/kinds. Offer only
	// order.create, so that each transaction writes an order.
	e.Config = e.WriteConfig(fmt.Sprintf(`
topics:
  orders: {selector: {type: hash}}
  %[1]s: {}
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, tag: created, fixed_tag: false, local: {handler: orders}}
`, e.Topic))

	file := filepath.Join(t.TempDir(), "keys.yaml")
	key := servicetest.NewKey(t, file, "schemathesis", "--scope", "submit", "--scope", "read", "--scope", "send",
		"--scope", "operate", "--scope", "read:payload")
	s := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()

	cmd := await.Command(t, "schemathesis", "--config-file", "testdata/schemathesis.toml",
		"run", s.URL+"/openapi.yaml", "--url", s.URL,
		"--header", "Authorization: Bearer "+key, "--checks", "all", "--phases", "examples,coverage,fuzzing,stateful",
		"--max-examples", "10",
		"--seed", "4711", "--no-color")
	cmd.Env = append(os.Environ(), "PYTHONPATH=testdata", "SCHEMATHESIS_HOOKS=schemathesis_hooks")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("schemathesis: %v\n%s", err, servicetest.Tail(string(out), 8000))
	}
	t.Logf("%s", servicetest.Tail(string(out), 2500))

	if strings.Contains(s.Log.String(), `"level":"ERROR"`) {
		t.Error("the service logged an error")
	}
	if got := s.Metric(`txsvc_messages_total{mode="sync",status="SEND_OK",topic="orders"}`); got == 0 {
		t.Error("no message was sent")
	}
	e.CheckOrders(servicetest.RecoverLimit)
}
