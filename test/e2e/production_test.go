//go:build full || long

package e2e

import (
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const productionPage = "docs/production.md"

// TestProductionPage runs the commands of docs/production.md in one shell, and
// replaces only the first block, which names the servers. The database is empty,
// and its administrator is no superuser. The broker has access control, and
// creates neither topics nor groups by itself.
func TestProductionPage(t *testing.T) {
	t.Parallel()
	binary, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	stack := stacktest.Guarded(t, devstack.Options{
		PostgresConfig: map[string]string{"fsync": "on", "full_page_writes": "on"},
		BrokerConfig:   map[string]string{"autoCreateTopicEnable": "false", "autoCreateSubscriptionGroup": "false"},
	}, nil)

	blocks := fenced(t, productionPage, "sh")
	servers := productionServers(t, stack)
	assigned := regexp.MustCompile(`(?m)^\w+=`)
	if got, want := assigned.FindAllString(blocks[0], -1), assigned.FindAllString(servers, -1); !slices.Equal(got, want) {
		t.Fatalf("got the variables %q in the first block, want %q", got, want)
	}

	cmd := await.Command(t, "bash", "-eu", "-c", killJobsAtExit+servers+strings.Join(blocks[1:], ""))
	cmd.Dir = t.TempDir()
	path := []string{filepath.Dir(binary), administratorsMQAdmin(t, stack), os.Getenv("PATH")}
	cmd.Env = append(cmd.Environ(), "PATH="+strings.Join(path, ":"))

	printed, err := cmd.CombinedOutput()
	out := string(printed)
	if err != nil {
		log, _ := os.ReadFile(filepath.Join(cmd.Dir, "txsvc.log"))
		t.Fatalf("%v\n%s\n%s", err, servicetest.Tail(out, 8000), servicetest.Tail(string(log), 3000))
	}

	wantInOrder(t, out,
		"the broker's settings cannot be read", "0 problems, 0 warnings",
		"RocketMQ 5.", "0 problems, 0 warnings",
		`"state":"committed","delivery":"pending"`,
		fenced(t, productionPage+"#8-consume", "text")[0])

	for _, unwanted := range []string{"superuser", "owns the schema", "Exception"} {
		if strings.Contains(out, unwanted) {
			t.Errorf("got %s, want no %q in it", out, unwanted)
		}
	}
}

// productionServers creates an empty database with its administrator, and
// returns the first block of the page for these servers.
func productionServers(t *testing.T, stack *devstack.Stack) string {
	t.Helper()
	execIn(t, stack.DatabaseURL(), `create role admin login createrole password 'secret'`)
	execIn(t, stack.DatabaseURL(), `create database shop owner admin`)

	server, err := url.Parse(stack.DatabaseURL())
	if err != nil {
		t.Fatal(err)
	}
	clone, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}

	return strings.Join([]string{
		"DATABASE='" + server.Host + "/shop?sslmode=disable'",
		`ADMIN_URL="postgres://admin:secret@$DATABASE"`,
		"NAMESERVERS=" + strings.Replace(stack.Nameservers()[0], "127.0.0.1", "localhost", 1), // a name, as on the page
		"CLUSTER=DefaultCluster",
		"MQ_ADMIN_KEY=" + stacktest.Administrator,
		"MQ_ADMIN_SECRET=" + stacktest.Secret,
		"LISTEN=" + servicetest.FreeAddress(t),
		"CLONE='" + clone + "'\n",
	}, "\n")
}

// administratorsMQAdmin returns a directory with a program mqadmin that has the
// administrator's key.
func administratorsMQAdmin(t *testing.T, stack *devstack.Stack) string {
	t.Helper()
	dir := mqadminDir(t)

	if err := os.Mkdir(filepath.Join(dir, "conf"), 0o700); err != nil {
		t.Fatal(err)
	}
	const file = "conf/tools.yml"
	if err := os.WriteFile(filepath.Join(dir, file), []byte(stack.Options().HomeFiles[file]), 0o600); err != nil {
		t.Fatal(err)
	}

	return dir
}

// wantInOrder checks that the output has all texts, one after the other.
func wantInOrder(t *testing.T, out string, texts ...string) {
	t.Helper()

	rest := out
	for _, text := range texts {
		_, after, found := strings.Cut(rest, text)
		if !found {
			t.Fatalf("got %s, want %s in it, in this order", out, text)
		}
		rest = after
	}
}
