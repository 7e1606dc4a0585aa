//go:build full || long

package manual

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/ca"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/manifests"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// cluster does with rendered manifests what Kubernetes does, as far as one
// process shows it.
type cluster struct {
	t       *testing.T
	objects map[string]manifests.Object
	secrets map[string]map[string]string
}

// command returns the container of a Job or Deployment. Its volumes are below a
// directory, and its variables point there.
func (c *cluster) command(kind string) *exec.Cmd {
	c.t.Helper()
	path, err := servicetest.Binary()
	if err != nil {
		c.t.Fatal(err)
	}

	pod := c.objects[kind].Spec.Template.Spec
	root := c.t.TempDir()
	volumes := make(map[string]map[string]string)
	for _, v := range pod.Volumes {
		volumes[v.Name] = c.secrets[v.Secret.Name]
		if v.ConfigMap.Name != "" {
			volumes[v.Name] = make(map[string]string)
			for _, item := range v.ConfigMap.Items {
				volumes[v.Name][item.Path] = c.objects["ConfigMap"].Data[item.Key]
			}
		}
	}

	container := pod.Containers[0]
	for _, mount := range container.Mounts {
		for name, text := range volumes[mount.Name] {
			file := filepath.Join(root, mount.Path, name)
			err := cmp.Or(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o600))
			if err != nil {
				c.t.Fatal(err)
			}
		}
	}

	cmd := exec.CommandContext(c.t.Context(), path, container.Args...)
	for _, v := range container.Env {
		value := cmp.Or(v.Value, c.secret(v.From.Secret))
		cmd.Env = append(cmd.Env, v.Name+"="+strings.ReplaceAll(value, "/etc/txsvc", root+"/etc/txsvc"))
	}
	return cmd
}

func (c *cluster) secret(k manifests.SecretKey) string { return c.secrets[k.Name][k.Key] }

// wantOK returns an error unless a GET is answered with 200.
func wantOK(url, key string, config *tls.Config) error {
	request, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if key != "" {
		request.Header.Set("Authorization", "Bearer "+key)
	}

	response, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return err
	}

	response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: got %s", url, response.Status)
	}
	return nil
}

// TestChartRuns renders the chart with the example of its README. It runs
// the job and the service as the manifests say, and asks the service as the
// kubelet and Prometheus do.
func TestChartRuns(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnvOn(t, stacktest.NewDatabase(t), stacktest.Shared(t).Nameservers)

	var example string
	for _, block := range e2e.Fenced(t, "deploy/helm/txsvc/README.md", "yaml") {
		if strings.Contains(block, "extraVolumes") {
			example = block
		}
	}

	issuer := ca.New(t)
	pair := issuer.Issue(t, "service", "127.0.0.1")
	prometheus := issuer.Issue(t, "prometheus")
	dir := e2e.WriteFiles(t, map[string][]byte{"example.yaml": []byte(example), "own.yaml": fmt.Appendf(nil, `
rocketmq: {nameservers: [%q], group: %s}
kinds: "kinds: {one: {topic: %s, schema: schemas/one.json, local: {sql: SELECT 1}}}"
schemas: {schemas/one.json: "{}"}
monitoring: {tlsConfig: {serverName: 127.0.0.1}}
image: {repository: registry.example/txsvc}
`, e.Nameservers[0], e.Group, e.Topic)})

	key := servicetest.NewKey(t, dir+"/keys.yaml", "prometheus", "--scope", "read")
	keys, err := os.ReadFile(dir + "/keys.yaml")
	if err != nil {
		t.Fatal(err)
	}

	// The stack has no TLS. With "prefer", the driver still fails if it cannot
	// read the root certificate.
	database, _, _ := strings.Cut(e.DatabaseURL, "?")
	database += "?sslmode=prefer&sslrootcert=/etc/txsvc/database/ca.crt"
	secrets := map[string]map[string]string{
		"txsvc-database":    {"url": database, "owner-url": database},
		"txsvc-database-ca": {"ca.crt": string(issuer.PEM)},
		"txsvc-tls":         {"tls.crt": string(pair.Cert), "tls.key": string(pair.Key), "ca.crt": string(issuer.PEM)},
		"txsvc-keys":        {"keys.yaml": string(keys)},
		"txsvc-metrics-key": {"key": key},
	}

	for name, values := range map[string]string{
		"TLS":   "",
		"plain": ",settings.TXSVC_TLS_CERT=,settings.TXSVC_TLS_KEY=",
		"client certificates": ",keysSecret=,settings.TXSVC_METRICS_KEY=0," +
			"settings.TXSVC_TLS_CLIENT_CA=/etc/txsvc/tls/ca.crt",
	} {
		t.Run(name, func(t *testing.T) {
			rendered, err := await.Command(t, "helm", "template", "txsvc", "../../../deploy/helm/txsvc",
				"--values", dir+"/example.yaml",
				"--values", dir+"/own.yaml", "--set", "settings.TXSVC_LISTEN=127.0.0.1:0"+values).CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, rendered)
			}

			c := &cluster{t: t, objects: manifests.Parse(t, rendered), secrets: secrets}
			if out, err := c.command("Job").CombinedOutput(); err != nil {
				t.Fatalf("the job: %v\n%s", err, out)
			}

			cmd := c.command("Deployment")
			log := &servicetest.LogBuffer{Addr: make(chan string, 1)}
			cmd.Stderr = log
			if cmd.Start() != nil {
				t.Fatal("the service did not start")
			}
			t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it

			await.Success(t, servicetest.ReadyTimeout, func() error {
				if len(log.Addr) == 0 {
					return fmt.Errorf("the service does not serve: %s", log)
				}
				return nil
			})

			address := <-log.Addr
			container := c.objects["Deployment"].Spec.Template.Spec.Containers[0]
			for _, probe := range []manifests.Probe{container.Startup, container.Liveness, container.Readiness} {
				await.Success(t, servicetest.ReadyTimeout, func() error {
					if probe.HTTP != nil {
						return wantOK(strings.ToLower(cmp.Or(probe.HTTP.Scheme, "http"))+"://"+address+probe.HTTP.Path,
							"", &tls.Config{RootCAs: issuer.Pool()})
					}
					conn, err := net.Dial("tcp", address)
					if err != nil {
						return err
					}
					return conn.Close()
				})
			}

			scrape := c.objects["ServiceMonitor"].Spec.Endpoints[0]
			config := &tls.Config{
				RootCAs:      x509.NewCertPool(),
				ServerName:   scrape.TLS.ServerName,
				Certificates: []tls.Certificate{prometheus.Certificate(t)},
			}
			config.RootCAs.AppendCertsFromPEM([]byte(c.secret(scrape.TLS.CA.Secret)))
			if err := wantOK(cmp.Or(scrape.Scheme, "http")+"://"+address+scrape.Path,
				c.secret(scrape.Authorization.Credentials), config); err != nil {
				t.Errorf("scraping: %v", err)
			}

			if strings.Contains(log.String(), "TLS handshake error") {
				t.Errorf("probes fill the log: %s", log)
			}
		})
	}
}
