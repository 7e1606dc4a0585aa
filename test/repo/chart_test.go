//go:build full || long

package repo

import (
	"cmp"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/manifests"
)

// Each valid tag of an image gives a valid label, and reaches the pod unchanged.
func TestChartLabelsAnyTag(t *testing.T) {
	digest := strings.Repeat("ab", 32)

	for tag, want := range map[string]string{
		"v1.2.3":                  "v1.2.3",
		"v1.2.3@sha256:" + digest: "v1.2.3",
		"_nightly-":               "nightly",
		digest:                    digest[:63],
		digest[:62] + "-arm64":    digest[:62],
	} {
		deployment := manifests.Parse(t, render(t, "--set-string", "image.tag="+tag))["Deployment"]

		if got := deployment.Metadata.Labels["app.kubernetes.io/version"]; got != want {
			t.Errorf("%s: got the label %q, want %q", tag, got, want)
		}
		if got := deployment.Spec.Template.Spec.Containers[0].Image; !strings.HasSuffix(got, ":"+tag) {
			t.Errorf("got the image %s, want the tag %s", got, tag)
		}
	}
}

// TestChartTakesEverySetting: each documented setting reaches the container
// once, and unchanged.
func TestChartTakesEverySetting(t *testing.T) {
	special := map[string]string{"TXSVC_LISTEN": ":9090", "TXSVC_DRAIN_DELAY": "1m", "TXSVC_SHUTDOWN_TIMEOUT": "1m30s"}
	settingRow := regexp.MustCompile("(?m)^\\| `(TXSVC|OTEL)_[^|]*")

	want := make(map[string][]string)
	var settings []string
	for _, row := range settingRow.FindAll(readFile(t, "docs/configuration.md"), -1) {
		for _, name := range regexp.MustCompile(`[A-Z]+_[A-Z0-9_]+`).FindAllString(string(row), -1) {
			value := cmp.Or(special[name], "1000000")
			want[name] = []string{value}
			if special[name] != "" {
				value = `"` + value + `"`
			}
			settings = append(settings, `"`+name+`": `+value)
		}
	}

	rendered := render(t, "--set", "rocketmq.secret=mq", "--set-json", "settings={"+strings.Join(settings, ",")+"}")
	pod := manifests.Parse(t, rendered)["Deployment"].Spec.Template.Spec

	got := make(map[string][]string)
	for _, v := range pod.Containers[0].Env {
		got[v.Name] = append(got[v.Name], v.Value)
	}
	if len(want) < 30 || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	if port := pod.Containers[0].Ports[0].Number; port != 9090 || pod.GracePeriod != 105 {
		t.Errorf("got the port %d and a grace period of %d s, want 9090 and 105", port, pod.GracePeriod)
	}

	for _, way := range []string{
		"TXSVC_API_KEYS_DATABASE=1",
		"TXSVC_JWKS_URL=https://issuer.example/keys",
		"TXSVC_TLS_CLIENT_CA=/ca.crt",
	} {
		render(t, "--set", "keysSecret=,settings."+way)
	}
}

// TestChartOpensPorts: the network policy lets the service reach each address
// that it is given.
func TestChartOpensPorts(t *testing.T) {
	const (
		urlSettings = `settings={"TXSVC_JWKS_URL": "https://id.example/a:1", ` +
			`"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4318"}`
		checkURLs = `kinds="a: {external: {check_url: 'https://a.example:8443/{id}'}}\n` +
			`b:\n  check_url: http://b.example/check?id={id}\n"`
	)

	for values, want := range map[string][]int{
		`rocketmq={"group": "g", "proxy": "rmq.example:8081"}`: {8081},
		`rocketmq.nameservers=["a:9877", "[::1]:9878"]`:        {9877, 9878},
		urlSettings: {443, 4318},
		checkURLs:   {80, 8443},
	} {
		objects := manifests.Parse(t, render(t, "--set", "networkPolicy.enabled=true", "--set-json", values))

		var got []int
		for _, rule := range objects["NetworkPolicy"].Spec.Egress {
			for _, p := range rule.Ports {
				got = append(got, p.Port)
			}
		}

		want = append(want, 53, 53, 5432, 9876, 10911)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("%s: got the ports %v, want %v", values, got, want)
		}
	}
}

// TestChartPlacesTheJob: the migration runs on the nodes of the service.
func TestChartPlacesTheJob(t *testing.T) {
	objects := manifests.Parse(t, render(t, "--values", "testdata/chart-files.yaml"))
	got := objects["Job"].Spec.Template.Spec.Placement
	want := objects["Deployment"].Spec.Template.Spec.Placement
	if !reflect.DeepEqual(got, want) || got.Tolerations == nil {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestChartFitsADefaultServer: the most replicas, and as many terminating pods
// of a rollout, stay within database.maxConnections.
func TestChartFitsADefaultServer(t *testing.T) {
	for values, want := range map[string]string{
		"replicas=2":                                  "20",
		"autoscaling.enabled=true":                    "5",
		"replicas=10,database.maxConnections=140":     "5",
		"replicas=14,settings.TXSVC_POOL_MAX_CONNS=3": "3",
		"replicas=2,database.maxConnections=500":      "32",
	} {
		got := ""
		for _, v := range manifests.Parse(t, render(t, "--set", values))["Deployment"].Spec.Template.Spec.Containers[0].Env {
			if v.Name == "TXSVC_POOL_MAX_CONNS" {
				got = v.Value
			}
		}

		if got != want {
			t.Errorf("%s: got pools of %q connections, want %s", values, got, want)
		}
	}
}
