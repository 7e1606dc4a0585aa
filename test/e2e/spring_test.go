//go:build full || long

package e2e

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/devstack"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const javaPage = "docs/java.md"

// TestSpring lints and installs clients/spring, and runs the tests of its shop outside
// the checkout. The command, the configuration and the SQL are those of the manual.
func TestSpring(t *testing.T) {
	t.Parallel()
	install := strings.Fields(fenced(t, javaPage, "sh")[0])
	maven(t, "../..", nil, append(install[1:], "checkstyle:check")...)

	e, _ := servicetest.NewPrivateEnv(t, devstack.Options{Brokers: 2})
	for _, topic := range []string{"orders", "accounts"} {
		if err := e.MQ.Admin().CreateTopic(t.Context(), topic, 3); err != nil {
			t.Fatal(err)
		}
	}
	e.Config = e.WriteConfig(fenced(t, javaPage, "yaml")[0])
	e.Start().Ready()

	shop := t.TempDir()
	if err := os.CopyFS(shop, os.DirFS("../../clients/spring/shop")); err != nil {
		t.Fatal(err)
	}
	assertHasCode(t, shop+"/pom.xml", fenced(t, javaPage, "xml")[0])
	assertHasCode(t, shop+"/src/test/java/shop/SwitchTest.java", fenced(t, javaPage, "java")[2])

	empty := stacktest.NewDatabase(t)
	_, emptyURL := jdbc(t, empty)
	_, servedURL := jdbc(t, e.DatabaseURL)
	steps := fenced(t, javaPage, "sql")
	maven(t, shop, []string{
		"JDBC_URL=" + servedURL, "EMPTY_JDBC_URL=" + emptyURL, "NAMESERVER=" + e.Nameservers[0],
		"SQL_PREPARE=" + steps[0], "SQL_SWITCH=" + steps[1], "SQL_BACK=" + steps[2],
	}, "test", "-DfailIfNoTests", "-DargLine=-Duser.home="+shop)

	if err := migrations.Up(t.Context(), empty, migrations.Core); err != nil {
		t.Errorf("migrating the database of Flyway: %v", err)
	}
}

func maven(t *testing.T, dir string, env []string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "mvn", append([]string{"--batch-mode", "--no-transfer-progress"}, args...)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	cmd.Env = append(cmd.Env, "JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")

	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("mvn %s: %v\n%s", args, err, servicetest.Tail(string(out), 8000))
	}
}

// assertHasCode checks that a file has the code, with any indentation.
func assertHasCode(t *testing.T, path, code string) {
	t.Helper()
	text, err := os.ReadFile(path)

	words := func(s string) string { return strings.Join(strings.Fields(s), " ") }
	if err != nil || !strings.Contains(words(string(text)), words(code)) {
		t.Errorf("%s lacks this code of the manual (%v):\n%s", path, err, code)
	}
}
