//go:build full || long

package manual

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestRunbook runs the examples of the pages for operators that ask a running
// service or its database.
func TestRunbook(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	keys := filepath.Join(t.TempDir(), "keys.yaml")
	key := servicetest.NewKey(t, keys, "operator", "--scope", "submit,read,operate")
	s := e.Start("TXSVC_API_KEYS_FILE=" + keys).Ready()

	status, text := e2e.AskService(s, key, "POST /v1/orders", servicetest.Order("order-1", "customer-7"))
	if status != http.StatusCreated {
		t.Fatalf("got %d %s, want an order", status, text)
	}

	asks := regexp.MustCompile(`^(curl |txsvc (tx|reconcile) )`)
	here := strings.NewReplacer(`"orders"`, `"`+e.Topic+`"`, "--topic orders", "--topic "+e.Topic, " ID", " order-1",
		"curl ", "curl --fail-with-body ")
	ran := 0
	for _, page := range []string{"docs/operations.md", "docs/broker-losses.md", "docs/alerts.md"} {
		for _, query := range e2e.Fenced(t, page, "sql") {
			if _, err := e.DB.Exec(t.Context(), query); err != nil {
				t.Errorf("%s: %s: %v", page, query, err)
			}
		}

		for _, block := range slices.Concat(e2e.Fenced(t, page, "sh"), e2e.Fenced(t, page, "text")) {
			if !asks.MatchString(block) {
				continue
			}
			ran++
			cmd := await.Command(t, "bash", "-euo", "pipefail", "-c", here.Replace(block))
			cmd.Env = append(os.Environ(), "TXSVC_URL="+s.URL, "TXSVC_API_KEY="+key,
				"PATH="+filepath.Dir(s.Cmd.Path)+":"+os.Getenv("PATH"))
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%s: %s\ngot %s (%v), want success", page, block, out, err)
			}
		}
	}

	if ran < 5 {
		t.Errorf("got %d blocks of commands, want at least 5", ran)
	}
}
