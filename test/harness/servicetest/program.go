package servicetest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// Binary returns the path of the service. It builds the service once, unless
// TXSVC_TEST_PROGRAM names the one that .ci/test has built for all packages.
var Binary = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("TXSVC_TEST_PROGRAM"); path != "" {
		return path, dependOnSources()
	}
	return BuiltOnce("github.com/txsvc/txsvc/cmd/txsvc")()
})

// root returns the path from the tested package to the root of the repository.
var root = sync.OnceValue(func() string {
	if _, err := os.Stat("../../go.mod"); err == nil {
		return "../.." // as from test/tools
	}
	return "../../.." // as from test/e2e/promises
})

// BuiltOnce returns a function that builds a program at its first call, and
// returns its path. The program has failpoints, which no released binary has.
func BuiltOnce(pkg string) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		if err := dependOnSources(); err != nil {
			return "", err
		}

		dir, err := os.MkdirTemp("", "txsvc-e2e-*")
		if err != nil {
			return "", err
		}
		afterAllTests(func() { _ = os.RemoveAll(dir) })

		path := filepath.Join(dir, filepath.Base(pkg))
		return path, Build(path, "-tags", "failpoints", pkg)
	})
}

// dependOnSources lists the program's source files, which the tests do not all
// import. go test then drops its cached result when one of them changes.
func dependOnSources() error {
	visit := func(_ string, _ fs.DirEntry, err error) error { return err }
	return errors.Join(filepath.WalkDir(root()+"/cmd", visit), filepath.WalkDir(root()+"/internal", visit))
}

// Build builds a program of the main module without the race detector, which
// would double the service's CPU time. The packages' own tests and the fault
// suite look for races.
func Build(path string, args ...string) error {
	all := []string{"build", "-C", root(), "-race=false", "-o", path}
	if out, err := exec.Command("go", append(all, args...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("go build %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// Command runs a command of the binary, and returns its output, with errors at
// the end.
func Command(t *testing.T, env []string, args ...string) (string, error) {
	t.Helper()

	path, err := Binary()
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// NewKey adds an API key to the file with the txsvc command, and returns the
// key. Standard output must contain nothing else.
func NewKey(t *testing.T, file, name string, flags ...string) string {
	t.Helper()
	return NewKeyIn(t, nil, name, append(flags, "--file", file)...)
}

// NewKeyIn runs `txsvc keys new` with more variables, and returns the key.
func NewKeyIn(t *testing.T, env []string, name string, flags ...string) string {
	t.Helper()

	path, err := Binary()
	if err != nil {
		t.Fatal(err)
	}

	var stderr strings.Builder
	cmd := exec.Command(path, append([]string{"keys", "new", "--name", name}, flags...)...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()

	key, rest, _ := strings.Cut(string(out), "\n")
	printsOnlyKey := rest == "" && strings.HasPrefix(key, "txsvc_")
	logsOnlyName := !strings.Contains(stderr.String(), key) && strings.Contains(stderr.String(), name)
	if err != nil || !printsOnlyKey || !logsOnlyName {
		t.Fatalf("keys new: got %q and %q (%v), want the key alone on standard output", out, &stderr, err)
	}

	return key
}

// Migrate runs `migrate up --example` with the given txsvc binary.
func (e *Env) Migrate(program string) {
	e.T.Helper()

	up := exec.Command(program, "migrate", "up", "--example")
	up.Env = append(os.Environ(), "TXSVC_DATABASE_URL="+e.DatabaseURL)
	if out, err := up.CombinedOutput(); err != nil {
		e.T.Fatalf("migrate up: %v\n%s", err, out)
	}
}
