package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestSchemathesis runs the API fuzzer Schemathesis with all its checks and an API key. The fuzzer generates requests from
// /openapi.yaml, follows the links there, and checks the answers. The seed is fixed, so that a failure can be repeated.
func TestSchemathesis(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	// The examples in openapi.yaml use the topic "orders". Create it, so that some of their messages are really sent.
	if err := e.mq.Admin().CreateTopic(t.Context(), "orders", queues); err != nil {
		t.Fatal(err)
	}
	// Schemathesis takes names of kinds from GET /v1/kinds. Offer only order.create, so that each transaction writes an order.
	e.config = e.writeConfig(fmt.Sprintf(`
topics:
  orders: {selector: {type: hash}}
  %[1]s: {}
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, tag: created, local: {handler: orders}}
`, e.topic))
	file := filepath.Join(t.TempDir(), "keys.yaml")
	key := newKey(t, file, "schemathesis", "--scope", "submit", "--scope", "read", "--scope", "send", "--scope", "operate")
	s := e.start("TXSVC_API_KEYS_FILE=" + file).ready()
	cmd := exec.CommandContext(t.Context(), "schemathesis", "--config-file", "testdata/schemathesis.toml", "run", s.url+"/openapi.yaml", "--url", s.url,
		"--header", "Authorization: Bearer "+key, "--checks", "all", "--phases", "examples,coverage,fuzzing,stateful", "--max-examples", "10",
		"--seed", "4711", "--no-color")
	cmd.Env = append(os.Environ(), "PYTHONPATH=testdata", "SCHEMATHESIS_HOOKS=schemathesis_hooks")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("schemathesis: %v\n%s", err, tail(string(out), 8000))
	}
	t.Logf("%s", tail(string(out), 2500))
	if strings.Contains(s.log.String(), `"level":"ERROR"`) {
		t.Error("the service logged an error")
	}
	if got := s.metric(`txsvc_messages_total{mode="sync",status="SEND_OK",topic="orders"}`); got == 0 {
		t.Error("no message was sent")
	}
	e.settle(recoverLimit)
}
