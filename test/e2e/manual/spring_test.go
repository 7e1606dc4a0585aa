//go:build full || long

package manual

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

const javaPage = "docs/java.md"

// installed is the result of the one installation that all tests share.
var installed struct {
	sync.Once
	ok bool
}

// springLibrary lints clients/spring, installs it with the manual's command, and
// returns the path of its jar.
func springLibrary(t *testing.T) string {
	t.Helper()
	installed.Do(func() {
		install := strings.Fields(e2e.Fenced(t, javaPage, "sh")[0])
		maven(t, "../../..", nil, append(install[1:], "checkstyle:check")...)
		installed.ok = true
	})

	jar, err := filepath.Abs("../../../clients/spring/target/txsvc-spring-0.1.0.jar")
	if err != nil || !installed.ok {
		t.Fatalf("the library for Spring is not installed (%v)", err)
	}

	return jar
}

// TestSpring runs the tests of the library's shop outside the checkout. The
// configuration and the SQL are those of the manual.
func TestSpring(t *testing.T) {
	t.Parallel()
	springLibrary(t)

	e, _ := servicetest.NewPrivateEnv(t, devstack.Options{Brokers: 2})
	for _, topic := range []string{"orders", "accounts"} {
		if err := e.MQ.Admin().CreateTopic(t.Context(), topic, 3); err != nil {
			t.Fatal(err)
		}
	}
	e.Config = e.WriteConfig(e2e.Fenced(t, javaPage, "yaml")[0])
	s := e.Start().Ready()

	shop := e2e.CopyProject(t, "shop")
	e2e.AssertHasCode(t, shop+"/pom.xml", e2e.Fenced(t, javaPage, "xml")[0])
	e2e.AssertHasCode(t, shop+"/src/test/java/shop/SwitchTest.java", e2e.Fenced(t, javaPage, "java")[2])

	_, emptyURL := e2e.JDBC(t, stacktest.NewDatabase(t))
	_, plainURL := e2e.JDBC(t, stacktest.NewDatabase(t))
	_, servedURL := e2e.JDBC(t, e.DatabaseURL)
	steps := e2e.Fenced(t, javaPage, "sql")
	maven(t, shop, []string{
		"JDBC_URL=" + servedURL, "EMPTY_JDBC_URL=" + emptyURL, "PLAIN_JDBC_URL=" + plainURL,
		"NAMESERVER=" + e.Nameservers[0],
		"SQL_PREPARE=" + steps[0], "SQL_SWITCH=" + steps[1], "SQL_BACK=" + steps[2],
	}, "test", "-DfailIfNoTests", "-DargLine=-Duser.home="+shop)

	// SwitchTest has published as the README does.
	for _, filter := range [][]string{{"--key", "of-customer-1"}, {"--shard-key", "customer-1"}} {
		out, err := servicetest.Command(t, nil, append([]string{"tx", "list", "--url", s.URL}, filter...)...)
		if err != nil || !strings.Contains(out, "committed") {
			t.Errorf("tx list %s: got %s (%v), want the customer's messages", filter, out, err)
		}
	}
}

// TestSpringNewestBoot runs the manual's test on the newest Spring Boot.
// TestSpringVersions runs the other versions.
func TestSpringNewestBoot(t *testing.T) {
	t.Parallel()
	springLibrary(t)

	const apps = "../../../clients/spring/apps/"
	e2e.AssertHasCode(t, apps+"pom.xml", e2e.Fenced(t, javaPage, "xml")[1])
	e2e.AssertHasCode(t, apps+"src/test/java/app/ShopTest.java", e2e.Fenced(t, "docs/testing.md", "java")[0])

	testSpringApp(t, "boot4,classic", nil)
}

// testSpringApp runs the tests of clients/spring/apps with these Maven profiles,
// on an empty database.
func testSpringApp(t *testing.T, profiles string, env []string, args ...string) {
	t.Helper()
	app := e2e.CopyProject(t, "apps")
	empty := stacktest.NewDatabase(t)
	url := ownerURL(t, empty)
	flywayURL := ownerURL(t, stacktest.NewDatabase(t))

	hasClassic := strconv.FormatBool(!strings.Contains(profiles, "no-classic"))
	env = append([]string{"JDBC_URL=" + url, "FLYWAY_JDBC_URL=" + flywayURL, "JAVA=.*", "HAS_CLASSIC=" + hasClassic}, env...)
	maven(t, app, env, append(args, "test", "-P"+profiles, "-DfailIfNoTests", "-DargLine=-Duser.home="+app)...)

	if err := migrations.Up(t.Context(), empty, migrations.Core); err != nil {
		t.Errorf("migrating the database of Flyway: %v", err)
	}
}

// ownerURL returns the JDBC URL of a new role that owns the database. The driver
// of Spring Boot 2.7 refuses the cheap password hashes of the test server.
func ownerURL(t *testing.T, database string) string {
	t.Helper()
	owner := e2e.NewRole(t, database, "")
	e2e.ExecIn(t, owner, `set scram_iterations = 4096; alter role current_user password 'secret'`)

	_, url := e2e.JDBC(t, owner)
	return url
}

func maven(t *testing.T, dir string, env []string, args ...string) {
	t.Helper()
	cmd := await.Command(t, "mvn", append([]string{"--batch-mode", "--no-transfer-progress"}, args...)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	cmd.Env = append(cmd.Env, "JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")

	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("mvn %s: %v\n%s", args, err, servicetest.Tail(string(out), 8000))
	}
}
