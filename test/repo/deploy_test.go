//go:build full || long

package repo

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const (
	chart       = root + "deploy/helm/txsvc"
	chartValues = root + "deploy/kubernetes/values.yaml"
)

// render returns the manifests that "helm template" generates from the chart.
func render(t *testing.T, args ...string) []byte {
	t.Helper()

	template := []string{"template", "txsvc", chart, "--values", chartValues}
	cmd := exec.CommandContext(t.Context(), "helm", append(template, args...)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("helm template %s: %v\n%s", args, err, &stderr)
	}

	return out
}

// TestChart: Helm finds no mistake in the chart, and the result is valid by
// Kubernetes' own schemas.
func TestChart(t *testing.T) {
	lint := exec.CommandContext(t.Context(), "helm", "lint", "--strict", chart, "--values", chartValues)
	if out, err := lint.CombinedOutput(); err != nil {
		t.Errorf("helm lint: %v\n%s", err, out)
	}

	for name, args := range map[string][]string{
		"as it comes": nil,
		"all options": {
			"--set",
			"autoscaling.enabled=true,networkPolicy.enabled=true,monitoring.rules=true," +
				"monitoring.serviceMonitor=true,rocketmq.secret=mq,priorityClassName=high," +
				"settings.TXSVC_RETENTION=720h",
		},
		"by a proxy":   {"--set", "rocketmq.nameservers=null,rocketmq.proxy=rmq.example:8081"},
		"with files":   {"--values", "testdata/chart-files.yaml"},
		"without keys": {"--set", "keysSecret=,insecure=true,disruptionBudget.enabled=false,migrate.enabled=false"},
	} {
		file := filepath.Join(t.TempDir(), "rendered.yaml")
		if err := os.WriteFile(file, render(t, args...), 0o600); err != nil {
			t.Fatal(err)
		}

		out, err := exec.CommandContext(t.Context(), "kubernetes-validate", "--strict", file).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "passed for resource deployment/txsvc") {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}

	for _, wrong := range []string{"keysSecret=", "drainDelay=60", "rocketmq.nameservers={namesrv}", "replica=3"} {
		template := exec.CommandContext(t.Context(), "helm", "template", chart, "--values", chartValues, "--set", wrong)
		if out, err := template.CombinedOutput(); err == nil {
			t.Errorf("--set %s was taken: %s", wrong, out)
		}
	}
}

// A budget that leaves a useless pool is refused, with the value that would do.
func TestChartRefusesASmallBudget(t *testing.T) {
	for values, want := range map[string]string{
		"replicas=10":                "Raise database.maxConnections to 140 ",
		"replicas=14":                "Raise database.maxConnections to 196 ",
		"database.maxConnections=27": "Raise database.maxConnections to 28 ",
		"autoscaling.enabled=true,autoscaling.maxReplicas=7": "or lower autoscaling.maxReplicas",
	} {
		template := exec.CommandContext(t.Context(), "helm", "template", chart, "--values", chartValues, "--set", values)
		if out, err := template.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: got %.300s (%v), want a refusal with %q", values, out, err, want)
		}
	}
}

// TestManifests: the plain manifests and the chart's copy of the alerts are up
// to date.
func TestManifests(t *testing.T) {
	for file, want := range map[string][]byte{
		"deploy/kubernetes/txsvc.yaml":      render(t),
		"deploy/helm/txsvc/files/rules.yml": readFile(t, "deploy/prometheus/rules.yml"),
	} {
		if !bytes.Equal(readFile(t, file), want) {
			t.Errorf("%s is not current: run make manifests", file)
		}
	}
}

// TestUnit: systemd accepts each line of the unit.
func TestUnit(t *testing.T) {
	unit := strings.ReplaceAll(string(readFile(t, "deploy/systemd/txsvc.service")), "/usr/local/bin/txsvc", "/bin/true")
	file := filepath.Join(t.TempDir(), "txsvc.service")
	if err := os.WriteFile(file, []byte(unit), 0o600); err != nil {
		t.Fatal(err)
	}

	out, err := exec.CommandContext(t.Context(), "systemd-analyze", "verify", "--man=no", file).CombinedOutput()
	if err != nil || strings.Contains(string(out), "txsvc.service") {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
}
