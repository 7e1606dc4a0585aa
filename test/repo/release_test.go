package repo

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
)

// A release names all programs that its parts lack, before it builds anything.
func TestReleaseNamesMissingPrograms(t *testing.T) {
	bin := t.TempDir()
	for _, name := range []string{"bash", "dirname", "sha256sum"} {
		program, err := exec.LookPath(name)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(program, filepath.Join(bin, name)); err != nil {
			t.Fatal(err)
		}
	}

	for parts, want := range map[string]string{
		"":      "git go tar gzip make helm node npm python3 mvn javadoc",
		"chart": "git helm",
	} {
		dist := filepath.Join(t.TempDir(), "dist")
		cmd := exec.CommandContext(t.Context(), root+".ci/release", "v1.2.3", dist)
		cmd.Env = []string{"PATH=" + bin, "HOME=" + t.TempDir(), "PARTS=" + parts}

		out, err := cmd.CombinedOutput()
		if err == nil || !strings.Contains(string(out), "missing: "+want+". ") {
			t.Errorf("PARTS=%s: got %q (%v), want a failure that names %s", parts, out, err, want)
		}
		if _, err := os.Stat(dist); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("PARTS=%s: got %v for the release's directory, want no such directory", parts, err)
		}
	}
}

// A release refuses a mistake before it builds anything, and says what it wants.
func TestReleaseRefusesMistakes(t *testing.T) {
	used := t.TempDir()
	if err := os.WriteFile(filepath.Join(used, "txsvc-1.2.2.tgz"), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct{ version, variable, want string }{
		{"1.2.3", "IMAGE=", "give a VERSION like"},
		{"v1.2.3-mine", "IMAGE=", "give a VERSION like"},
		{"v1.2.3", "IMAGE=registry.example/Team/txsvc", "in lower case"},
		{"v1.2.3", "IMAGE=registry.example/txsvc:v1", "without a tag"},
		{"v1.2.3", "REPOSITORY_URL=git.example/team/txsvc", "REPOSITORY_URL must be like"},
		{"v1.2.3", "PARTS=program", "there is no part program"},
		{"v1.2.3-rc.1", "IMAGE=registry.example:5000/txsvc", "is not empty"},
	} {
		cmd := exec.CommandContext(t.Context(), root+".ci/release", tt.version, used)
		cmd.Env = append(os.Environ(), "PARTS=source", tt.variable)

		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), tt.want) {
			t.Errorf("%s %s: got %q (%v), want a refusal with %q", tt.version, tt.variable, out, err, tt.want)
		}
	}
}

// In a clone, the chart, the jar and the clients have one version, which is the
// one that the manual names. A release replaces it with its own.
func TestOneVersion(t *testing.T) {
	const dependency = `<artifactId>txsvc-spring</artifactId>\s*<version>(.*?)<`
	version := func(file, pattern string) string {
		found := regexp.MustCompile(`(?m)` + pattern).FindSubmatch(readFile(t, file))
		if found == nil {
			t.Fatalf("%s has no version", file)
		}
		return string(found[1])
	}

	want := version("deploy/helm/txsvc/Chart.yaml", `^version: (\S+)`)
	for file, pattern := range map[string]string{
		"deploy/helm/txsvc/Chart.yaml":    `^appVersion: v(\S+)`,
		"clients/spring/pom.xml":          dependency,
		"clients/typescript/package.json": `"version": "(.*?)"`,
		"clients/python/pyproject.toml":   `^version = "(.*?)"`,
		"docs/install.md":                 dependency,
	} {
		if got := version(file, pattern); got != want {
			t.Errorf("%s: got the version %s, want %s", file, got, want)
		}
	}
}

// releaseWorkflow has the parts of the workflow that tests look at.
type releaseWorkflow struct {
	Permissions map[string]string
	Jobs        map[string]struct {
		Uses        string
		Needs       []string
		Permissions map[string]string
		Steps       []struct{ Name, Run string }
	}
}

func readReleaseWorkflow(t *testing.T) (workflow releaseWorkflow) {
	t.Helper()
	if err := yaml.Unmarshal(readFile(t, ".github/workflows/release.yml"), &workflow); err != nil {
		t.Fatal(err)
	}

	return workflow
}

// Only one job of a release may write, and it waits for the tests.
func TestReleaseWaitsForTests(t *testing.T) {
	workflow := readReleaseWorkflow(t)

	if got, want := workflow.Jobs["publish"].Needs, []string{"test", "install"}; !slices.Equal(got, want) {
		t.Errorf("got a release that waits for %q, want %q", got, want)
	}
	if got, want := workflow.Jobs["test"].Uses, "./.github/workflows/test.yml"; got != want {
		t.Errorf("got the tests of %q, want %q", got, want)
	}

	if want := map[string]string{"contents": "read"}; !maps.Equal(workflow.Permissions, want) {
		t.Errorf("got the permissions %v, want %v", workflow.Permissions, want)
	}
	for name, job := range workflow.Jobs {
		if name != "publish" && job.Permissions != nil {
			t.Errorf("job %s: got the permissions %v, want none of its own", name, job.Permissions)
		}
	}
}
