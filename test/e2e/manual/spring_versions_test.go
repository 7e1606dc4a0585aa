//go:build long

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestSpringVersions runs one application on the supported versions of Spring
// Boot, with each RocketMQ starter and with none.
func TestSpringVersions(t *testing.T) {
	t.Parallel()
	springLibrary(t)

	t.Run("boot2", func(t *testing.T) {
		testSpringApp(t, "boot2,classic", []string{`JAVA=1\.8`}, "-Djvm="+java8(t))
	})
	t.Run("boot2 without a client", func(t *testing.T) {
		testSpringApp(t, "boot2,no-classic", []string{`JAVA=1\.8`}, "-Djvm="+java8(t))
	})
	t.Run("boot4 without a client", func(t *testing.T) {
		testSpringApp(t, "boot4,no-classic", nil)
	})

	t.Run("proxies", func(t *testing.T) {
		app := e2e.CopyProject(t, "apps")
		env := []string{
			"JDBC_URL=" + ownerURL(t, stacktest.NewDatabase(t)),
			"SECOND_JDBC_URL=" + ownerURL(t, stacktest.NewDatabase(t)),
		}
		maven(t, app, env, "test", "-Pboot3,classic,proxies", "-DfailIfNoTests", "-DargLine=-Duser.home="+app)
	})

	t.Run("grpc", func(t *testing.T) {
		e, stack := servicetest.NewPrivateEnv(t, devstack.Options{
			Proxy:        true,
			BrokerConfig: map[string]string{"timerWheelEnable": "true"}, // gRPC consumers need it
		})
		if err := e.MQ.Admin().CreateTopic(t.Context(), "orders", 1); err != nil {
			t.Fatal(err)
		}
		e.Config = e.WriteConfig("topics: {orders: {}}\n")
		e.Start().Ready()

		_, served := e2e.JDBC(t, e.DatabaseURL)
		env := []string{"SERVED_JDBC_URL=" + served, "PROXY=" + stack.ProxyAddress()}
		testSpringApp(t, "boot3,classic,grpc", env)
		testSpringApp(t, "boot4,no-classic,grpc", env)
	})
}

// TestSpringReleased compiles code against released jars, and runs it with today's.
func TestSpringReleased(t *testing.T) {
	t.Parallel()
	springLibrary(t)

	t.Run("a72306a", func(t *testing.T) {
		installReleased(t, "a72306a")
		runCompiledAgainst(t, "a72306a", e2e.CopyProject(t, "apps"), "-Pboot3,classic,released")
	})

	// The release's own tests call firstTime, and name its Flyway location and its files.
	apps := installReleased(t, "3c446493") + "/apps"
	for _, boot := range []string{"boot2", "boot3", "boot4"} {
		t.Run("3c446493 on "+boot, func(t *testing.T) {
			app := t.TempDir()
			if err := os.CopyFS(app, os.DirFS(apps)); err != nil {
				t.Fatal(err)
			}
			runCompiledAgainst(t, "3c446493", app, "-Pclassic,"+boot)
		})
	}
}

// installReleased installs a commit's library with a version of its own, and
// returns the directory of its sources.
func installReleased(t *testing.T, commit string) string {
	t.Helper()

	const unpack = `git archive "$1" clients migrations/schema.sql | tar -x -C "$0"
		sed -i "s|<version>0.1.0<|<version>0.1.0-$1<|" "$0/clients/spring/pom.xml"`
	released := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", unpack, released, commit)
	cmd.Dir = "../../.."
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	maven(t, released+"/clients/spring", nil, "install")
	return released + "/clients/spring"
}

// runCompiledAgainst compiles an application against a commit's jar, and runs its
// tests with today's jar.
func runCompiledAgainst(t *testing.T, commit, app, profiles string) {
	t.Helper()
	maven(t, app, nil, "test-compile", profiles, "-Dtxsvc.version=0.1.0-"+commit)

	env := []string{"JDBC_URL=" + ownerURL(t, stacktest.NewDatabase(t)), "JAVA=.*", "HAS_CLASSIC=true"}
	maven(t, app, env, "surefire:test", profiles, "-DfailIfNoTests", "-DargLine=-Duser.home="+app)
}

// java8 returns the program in JAVA8, or the system's Java 8.
func java8(t *testing.T) string {
	t.Helper()
	if program := os.Getenv("JAVA8"); program != "" {
		return program
	}

	found, _ := filepath.Glob("/usr/lib/jvm/*-8-*/jre/bin/java")
	if len(found) == 0 {
		t.Fatal("Java 8 is missing: install it, such as conda-forge's openjdk=8, and set JAVA8 to its bin/java")
	}

	return found[0]
}
