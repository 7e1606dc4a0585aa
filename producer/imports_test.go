package producer_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// The package must not depend on a database driver, an HTTP server or Prometheus.
func TestImports(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	if err != nil {
		t.Fatal(err)
	}

	allowed := []string{"github.com/txsvc/txsvc/", "golang.org/x/sync/"}
	for path := range strings.Lines(string(out)) {
		path = strings.TrimSpace(path)
		first, _, _ := strings.Cut(path, "/")
		foreign := strings.Contains(first, ".") &&
			!slices.ContainsFunc(allowed, func(prefix string) bool { return strings.HasPrefix(path, prefix) })
		if foreign || path == "net/http" || strings.HasPrefix(path, "github.com/txsvc/txsvc/internal/postgres") {
			t.Errorf("the package depends on %s", path)
		}
	}
}
