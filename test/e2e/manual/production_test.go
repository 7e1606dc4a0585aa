//go:build full || long

package manual

import (
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const productionPage = "docs/production.md"

// TestProductionPage follows docs/production.md for two environments on the same
// servers. The databases are empty, and their administrator is no superuser. The
// broker has access control, and creates neither topics nor groups by itself.
func TestProductionPage(t *testing.T) {
	t.Parallel()
	stack := stacktest.Guarded(t, devstack.Options{
		PostgresConfig: map[string]string{"fsync": "on", "full_page_writes": "on"},
		BrokerConfig:   map[string]string{"autoCreateTopicEnable": "false", "autoCreateSubscriptionGroup": "false"},
	}, nil)
	e2e.ExecIn(t, stack.DatabaseURL(), `create role admin login createrole password 'secret'`)

	production := followProductionPage(t, stack, "production")
	staging := followProductionPage(t, stack, "staging")

	for i, name := range production.names {
		if slices.Contains(staging.names, name) {
			t.Errorf("got %q in both environments, want another %s in each", name, ownNames[i])
		}
	}

	for _, e := range [][2]shopEnvironment{{production, staging}, {staging, production}} {
		own, other := e[0], e[1]
		for _, login := range own.logins {
			e2e.ExecIn(t, login, `select 1`) // the other environment has changed no password

			elsewhere := strings.Replace(login, "/"+own.database+"?", "/"+other.database+"?", 1)
			for _, table := range []string{"orders", "payments", "handled", "txsvc.transactions"} {
				e2e.WantDenied(t, elsewhere, `select from `+table)
			}
			e2e.WantDenied(t, elsewhere, `select txsvc.publish('`+other.names[0]+`', 'k', 'x')`)
		}
	}
}

// shopEnvironment is the result of the page's steps.
type shopEnvironment struct {
	database string
	logins   []string // the URL of each role
	names    []string // the values of ownNames
}

// ownNames are the shell's expressions for the names at the broker, beginning
// with the topic.
var ownNames = []string{"$TOPIC", "$BILLING", "$TXSVC_ROCKETMQ_GROUP", "$TXSVC_ROCKETMQ_ACCESS_KEY"}

// followProductionPage runs the page's commands in one shell, and replaces only
// the first block, which names the environment and the servers.
func followProductionPage(t *testing.T, stack *devstack.Stack, name string) shopEnvironment {
	t.Helper()
	binary, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	database := "shop_" + name
	e2e.ExecIn(t, stack.DatabaseURL(), `create database `+database+` owner admin`)

	blocks := e2e.Fenced(t, productionPage, "sh")
	servers := productionServers(t, stack, name)
	assigned := regexp.MustCompile(`(?m)^\w+=`)
	if got, want := assigned.FindAllString(blocks[0], -1), assigned.FindAllString(servers, -1); !slices.Equal(got, want) {
		t.Fatalf("got the variables %q in the first block, want %q", got, want)
	}

	report := `
		echo "$OWNER_URL $TXSVC_DATABASE_URL postgres://$SHOP:$SHOP_PASSWORD@$DATABASE $BILLING_URL" >logins
		echo "` + strings.Join(ownNames, " ") + `" >names`
	cmd := await.Command(t, "bash", "-eu", "-c", killJobsAtExit+servers+strings.Join(blocks[1:], "")+report)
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
		e2e.Fenced(t, productionPage+"#8-consume", "text")[0])

	// A third row would be a message of the other environment.
	for _, unwanted := range []string{"superuser", "owns the schema", "Exception", "3  customer-7"} {
		if strings.Contains(out, unwanted) {
			t.Errorf("got %s, want no %q in it", out, unwanted)
		}
	}

	words := func(file string) []string {
		text, err := os.ReadFile(filepath.Join(cmd.Dir, file))
		if err != nil {
			t.Fatal(err)
		}
		return strings.Fields(string(text))
	}
	return shopEnvironment{database: database, logins: words("logins"), names: words("names")}
}

// productionServers returns the first block of the page for these servers.
func productionServers(t *testing.T, stack *devstack.Stack, name string) string {
	t.Helper()

	server, err := url.Parse(stack.DatabaseURL())
	if err != nil {
		t.Fatal(err)
	}
	clone, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}

	return strings.Join([]string{
		"ENVIRONMENT=" + name,
		`DATABASE="` + server.Host + `/shop_$ENVIRONMENT?sslmode=disable"`,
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
