package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// Unoptimized makes a release compile faster. Its dependencies keep their flags,
// because the cache has them already.
const Unoptimized = "-gcflags=./...=-N -l -dwarf=false"

// BuildRelease builds the program of a released commit, from the history of this
// repository. flags are for go build.
func BuildRelease(t *testing.T, commit string, flags ...string) string {
	t.Helper()
	dir := t.TempDir()
	source := filepath.Join(dir, "source")
	program := filepath.Join(dir, "txsvc")
	if err := rig.Unpack(t.Context(), ".", commit, source); err != nil {
		t.Fatal(err)
	}

	args := append([]string{"build", "-race=false", "-buildvcs=false", "-ldflags=-s", "-o", program}, flags...)
	build := await.Command(t, "go", append(args, "./cmd/txsvc")...)
	build.Dir = source
	build.Env = append(os.Environ(), "GOGC=400") // compilers collect garbage less often
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building commit %s: %v\n%s", commit, err, out)
	}
	return program
}
