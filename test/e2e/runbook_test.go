package e2e

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestRunbook runs the examples of the pages for operators that ask a running service or its database.
func TestRunbook(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	keys := filepath.Join(t.TempDir(), "keys.yaml")
	key := newKey(t, keys, "operator", "--scope", "submit,read,operate")
	s := e.start("TXSVC_API_KEYS_FILE=" + keys).ready()
	if status, text := s.ask(key, "POST /v1/orders", order("order-1", "customer-7")); status != http.StatusCreated {
		t.Fatalf("got %d %s, want an order", status, text)
	}
	asks := regexp.MustCompile(`^(curl |txsvc (tx|reconcile) )`)
	here := strings.NewReplacer(`"orders"`, `"`+e.topic+`"`, "--topic orders", "--topic "+e.topic, " ID", " order-1", "curl ", "curl --fail-with-body ")
	ran := 0
	for _, page := range []string{"docs/operations.md", "docs/alerts.md"} {
		for _, query := range fenced(t, page, "sql") {
			if _, err := e.db.Exec(t.Context(), query); err != nil {
				t.Errorf("%s: %s: %v", page, query, err)
			}
		}
		for _, block := range slices.Concat(fenced(t, page, "sh"), fenced(t, page, "text")) {
			if !asks.MatchString(block) {
				continue
			}
			ran++
			cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", here.Replace(block))
			cmd.Env = append(os.Environ(), "TXSVC_URL="+s.url, "TXSVC_API_KEY="+key, "PATH="+filepath.Dir(s.cmd.Path)+":"+os.Getenv("PATH"))
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%s: %s\ngot %s (%v), want success", page, block, out, err)
			}
		}
	}
	if ran < 5 {
		t.Errorf("got %d blocks of commands, want at least 5", ran)
	}
}
