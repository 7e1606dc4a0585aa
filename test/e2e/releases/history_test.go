//go:build full || long

package releases

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// release is a released commit.
type release struct {
	commit string
	schema int
}

// releases are the commits that CONTRIBUTING.md lists, oldest first.
var releases = []release{
	{"30ad591", 20},
	{"be1b7a5", 61},
	{"37de344", 101},
	{"f7a5da4", 110},
	{"f7d63c5", 116},
	{"a72306a", 125},
	{"3c446493", 135},
	{"4891c9f7", 137},
}

// The schema of the first release that has each feature.
const (
	sinceExternal  = 61
	sinceTracking  = 61
	sincePublish   = 101
	sinceRepair    = 110
	sinceRewinding = 116
	sinceSchedule  = 116
	sinceSending   = 125
)

func (r release) has(feature int) bool { return r.schema >= feature }

// batchLeases returns the table that names the batches in flight.
func (r release) batchLeases() string {
	if r.has(sinceSending) {
		return "txsvc.sending"
	}
	return "txsvc.senders"
}

// build builds the release's program with failpoints, from the history of this
// repository.
func (r release) build(t *testing.T) string {
	t.Helper()

	dir := t.TempDir()
	source := filepath.Join(dir, "source")
	program := filepath.Join(dir, "txsvc")
	if err := rig.Unpack(t.Context(), ".", r.commit, source); err != nil {
		t.Fatal(err)
	}

	// This compiles faster. Dependencies keep their flags, because the cache has them.
	const unoptimized = "-gcflags=./...=-N -l -dwarf=false"
	build := await.Command(t, "go", "build", "-race=false", "-buildvcs=false", "-ldflags=-s", "-tags=failpoints",
		unoptimized, "-o", program, "./cmd/txsvc")
	build.Dir = source
	build.Env = append(os.Environ(), "GOGC=400") // compilers collect garbage less often
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building commit %s: %v\n%s", r.commit, err, out)
	}

	return program
}

// The check for breaking changes sees only the paths of the released document,
// so that file must be the last release's own.
func TestReleasedDocumentIsCurrent(t *testing.T) {
	t.Parallel()

	source := releases[len(releases)-1].commit + ":openapi.yaml"
	want, err := await.Command(t, "git", "show", source).Output()
	if err != nil {
		t.Fatalf("git show %s: %v", source, err)
	}

	got, err := os.ReadFile("../../../docs/openapi-released.yaml")
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("docs/openapi-released.yaml is not %s (%v)", source, err)
	}
}
