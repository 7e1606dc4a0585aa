//go:build full || long

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
)

// TestToolsAreNamed: if .ci/tools, the first step of `make test-all`, cannot
// fetch the programs that tests need, its error names them.
func TestToolsAreNamed(t *testing.T) {
	t.Parallel()
	bin := t.TempDir()
	home := t.TempDir()
	for _, name := range []string{"bash", "chmod", "env", "grep", "id", "ln", "mkdir", "mktemp", "rm"} {
		path, err := exec.LookPath(name)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(path, filepath.Join(bin, name)); err != nil {
			t.Fatal(err)
		}
	}

	for _, name := range []string{"apt-get", "dpkg-deb", "go", "python3"} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\nexit 1\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	cmd := await.Command(t, "../../../.ci/tools")
	cmd.Env = []string{"HOME=" + home, "PATH=" + bin}
	out, err := cmd.CombinedOutput()
	if err == nil ||
		!strings.Contains(string(out), "these programs are missing, and could not be fetched: Schemathesis ") ||
		!strings.Contains(string(out), ", and Prometheus with promtool") {
		t.Errorf("got %s (%v), want an error that names both programs", out, err)
	}

	makefile, err := os.ReadFile("../../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	_, recipe, _ := strings.Cut(string(makefile), "\ntest-all:")
	if !strings.Contains(recipe, "\n\t@.ci/tools\n\tgo build") {
		t.Error("make test-all does not begin with .ci/tools")
	}
}
