//go:build full || long

package repo

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/manifests"
	"github.com/txsvc/txsvc/test/harness/manual"
)

// actionlint finds no mistake in the workflows. Its checks by other programs
// are off, so that the result is the same on each machine.
func TestWorkflowsAreValid(t *testing.T) {
	workflows, err := filepath.Glob(root + ".github/workflows/*.yml")
	if err != nil || len(workflows) == 0 {
		t.Fatalf("got no workflows (%v)", err)
	}

	lint := exec.CommandContext(t.Context(), "actionlint", append([]string{"-shellcheck=", "-pyflakes="}, workflows...)...)
	if out, err := lint.CombinedOutput(); err != nil {
		t.Errorf("actionlint: %v\n%s", err, out)
	}
}

// The chart and the manifests of a release name the image and the runbooks of
// the repository in which the workflow runs.
func TestReleaseNamesItsPublisher(t *testing.T) {
	const (
		image   = "ghcr.io/tea-shop/messages:v1.2.3"
		runbook = "runbook_url: https://git.example/Tea-Shop/Messages/blob/v1.2.3/docs/alerts.md#txsvcabsent\n"
	)

	dist := releaseChart(t, publisherVariables(t, "Tea-Shop/Messages")...)
	rendered, err := installChart(t, dist, 0, "--set monitoring.rules=true")
	if err != nil {
		t.Fatalf("%v\n%s", err, rendered)
	}

	assertImage(t, rendered, image)
	if !strings.Contains(string(rendered), runbook) {
		t.Errorf("got alerts without %q", runbook)
	}

	plain, err := os.ReadFile(filepath.Join(dist, "txsvc_1.2.3_kubernetes.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	assertImage(t, plain, image)
}

// Without a publisher, the chart asks for an image, and takes the one that the
// manual's command names.
func TestChartAsksForAnImage(t *testing.T) {
	out, err := installChart(t, releaseChart(t, "IMAGE="), 0, "")
	if err == nil || !strings.Contains(string(out), "Set image.repository") {
		t.Errorf("a release without an image: got %.300s (%v), want a refusal", out, err)
	}

	clone := t.TempDir()
	if err := os.CopyFS(clone+"/deploy/helm/txsvc", os.DirFS(chart)); err != nil {
		t.Fatal(err)
	}

	out, err = installChart(t, clone, 1, "--set monitoring.rules=true")
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	assertImage(t, out, "registry.example/mine:v1.2.3")
	if want := "runbook_url: docs/alerts.md#txsvcabsent\n"; !strings.Contains(string(out), want) {
		t.Errorf("got alerts without %q", want)
	}

	template := exec.CommandContext(t.Context(), "helm", "template", chart, "--set", "rocketmq.proxy=rmq.example:8081")
	if out, err := template.CombinedOutput(); err == nil || !strings.Contains(string(out), "Set image.repository") {
		t.Errorf("a clone: got %.300s (%v), want a refusal", out, err)
	}
}

// publisherVariables runs the workflow's step that names the publisher, and
// returns the variables that it sets for the next steps.
func publisherVariables(t *testing.T, repository string) []string {
	t.Helper()

	var script string
	for _, step := range readReleaseWorkflow(t).Jobs["publish"].Steps {
		if step.Name == "name the publisher" {
			script = step.Run
		}
	}

	cmd := exec.CommandContext(t.Context(), "bash", "-ec", script+`cat "$GITHUB_ENV"`)
	cmd.Env = append(os.Environ(), "GITHUB_ENV="+t.TempDir()+"/env",
		"GITHUB_SERVER_URL=https://git.example", "GITHUB_REPOSITORY="+repository)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	return strings.Fields(string(out))
}

// releaseChart returns a directory with the chart and the manifests of v1.2.3.
func releaseChart(t *testing.T, variables ...string) string {
	t.Helper()
	dist := t.TempDir()

	cmd := exec.CommandContext(t.Context(), root+".ci/release", "v1.2.3", dist)
	cmd.Env = append(append(os.Environ(), "PARTS=chart"), variables...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	return dist
}

// installChart runs one of the manual's commands with the manual's values. It
// renders the chart instead of installing it, because tests have no cluster.
func installChart(t *testing.T, dir string, command int, options string) ([]byte, error) {
	t.Helper()

	values := manual.Blocks(t, root+"docs/deploy.md#kubernetes", "yaml")[0]
	if err := os.WriteFile(filepath.Join(dir, "values.yaml"), []byte(values), 0o600); err != nil {
		t.Fatal(err)
	}

	install := manual.Blocks(t, root+"docs/install.md#the-chart", "sh")[command]
	arguments, found := strings.CutPrefix(strings.TrimSpace(install), "helm install ")
	if !found {
		t.Fatalf("got the command %q, want helm install", install)
	}

	cmd := exec.CommandContext(t.Context(), "bash", "-euc", "helm template "+arguments+" "+options)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "VERSION=1.2.3", "IMAGE=registry.example/mine")
	return cmd.CombinedOutput()
}

func assertImage(t *testing.T, rendered []byte, want string) {
	t.Helper()

	objects := manifests.Parse(t, rendered)
	for _, kind := range []string{"Deployment", "Job"} {
		if got := objects[kind].Spec.Template.Spec.Containers[0].Image; got != want {
			t.Errorf("%s: got the image %s, want %s", kind, got, want)
		}
	}
}
