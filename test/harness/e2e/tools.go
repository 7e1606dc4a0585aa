package e2e

import (
	"bufio"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// JDBC returns PostgreSQL's driver for Java, and a database's URL in the
// driver's format.
func JDBC(t *testing.T, database string) (driver, databaseURL string) {
	t.Helper()
	stacktest.SkipIfShort(t)

	driver, err := devstack.Classpath(t.Context(), "jdbc-42.7.15", func(step string) { t.Log(step) }, devstack.Artifact{
		Group:   "org.postgresql",
		Name:    "postgresql",
		Version: "42.7.15",
	})
	if err != nil {
		t.Fatal(err)
	}

	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}
	password, _ := u.User.Password()
	query := url.Values{"user": {u.User.Username()}, "password": {password}, "sslmode": {"disable"}}
	return driver, "jdbc:postgresql://" + u.Host + u.Path + "?" + query.Encode()
}

// ServeKey starts a service, and returns it with an API key that has the scopes
// submit, read and send.
func ServeKey(e *servicetest.Env) (s *servicetest.Service, key string) {
	e.T.Helper()
	file := filepath.Join(e.T.TempDir(), "keys.yaml")
	key = servicetest.NewKey(e.T, file, "clients", "--scope", "submit,read,send")
	return e.Start("TXSVC_API_KEYS_FILE=" + file).Ready(), key
}

// StartDev runs txsvc dev until the test ends. It returns the address that the
// command prints, and the output up to that point.
func StartDev(t *testing.T, path, dir string, args ...string) (address, output string) {
	t.Helper()
	stacktest.SkipIfShort(t)

	cmd := exec.Command(path, append([]string{"dev", "--dir", dir, "--listen", "127.0.0.1:0"}, args...)...)
	cmd.Env = append(cmd.Environ(), servicetest.TimingVariable(patient.Timing()))
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	log := &servicetest.LogBuffer{Addr: make(chan string, 1)}
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	ready := make(chan string, 1)
	read := make(chan struct{})
	go func() {
		defer close(read)
		output := ""
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			output += lines.Text() + "\n"
			if strings.Contains(lines.Text(), "Ctrl-C stops everything") { // the banner's last line
				ready <- output
			}
		}
	}()

	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		if err := await.Exit(cmd); err != nil {
			t.Errorf("txsvc dev ended with %v\n%s", err, servicetest.Tail(log.String(), 3000))
		}
	})

	select {
	case output = <-ready:
		_, address, _ = strings.Cut(output, "ready on http://")
		return strings.Fields(address)[0], output
	case <-read:
		t.Fatalf("txsvc dev ended: %s", log)
	case <-time.After(4 * time.Minute): // the first start on a machine also fetches the proxy
		t.Fatal("txsvc dev did not become ready")
	}
	return "", ""
}

// DevSetting returns a variable of the file that txsvc dev writes for shells.
func DevSetting(t *testing.T, dir, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, "env"))
	_, value, found := strings.Cut(string(text), "export "+name+"='")
	if err != nil || !found {
		t.Fatalf("the file env has no %s (%v)", name, err)
	}

	value, _, _ = strings.Cut(value, "'")
	return value
}

// StartPrometheus starts a Prometheus that scrapes the target, with these files
// of rules.
func StartPrometheus(t *testing.T, target string, rules ...string) string {
	t.Helper()
	dir := t.TempDir()
	config := filepath.Join(dir, "prometheus.yml")
	text := fmt.Sprintf("global: {scrape_interval: 1s}\nscrape_configs:\n  - job_name: txsvc\n"+
		"    static_configs: [{targets: ['%s']}]\n", target)
	if len(rules) > 0 {
		text = strings.Replace(text, "scrape_interval: 1s", "scrape_interval: 1s, evaluation_interval: 1s", 1) +
			fmt.Sprintf("rule_files: ['%s']\n", strings.Join(rules, "', '"))
	}
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	addr := servicetest.FreeAddress(t)
	cmd := exec.Command("prometheus", "--config.file="+config, "--storage.tsdb.path="+filepath.Join(dir, "data"),
		"--web.listen-address="+addr)
	log := &servicetest.LogBuffer{Addr: make(chan string, 1)}
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("log of Prometheus:\n%s", servicetest.Tail(log.String(), 2000))
		}
	})
	return "http://" + addr
}
