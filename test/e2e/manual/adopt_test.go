//go:build full || long

package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

const publishExamples = "../../../examples/publish/"

// TestAdopt runs the examples of
// docs/publish.md#adopt-txsvc-in-an-existing-service. Programs in several
// languages publish messages within their own transactions. If a transaction
// rolls back, no consumer sees its messages. After a caught error, each program's
// commit fails.
func TestAdopt(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), true)
	e.Start().Ready()
	e.AwaitTopic()

	home := t.TempDir()
	if err := os.CopyFS(home, os.DirFS(publishExamples)); err != nil {
		t.Fatal(err)
	}

	execute := func(sql string) {
		t.Helper()
		if _, err := e.DB.Exec(t.Context(), sql); err != nil {
			t.Fatalf("%v\n%s", err, sql)
		}
	}

	file := func(name string) string { // makes an example use the test's topic
		t.Helper()
		name = filepath.Join(home, name)
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}

		replaced := strings.NewReplacer(`'orders'`, `'`+e.Topic+`'`, `"orders"`, `"`+e.Topic+`"`).Replace(string(text))
		if err := os.WriteFile(name, []byte(replaced), 0o600); err != nil {
			t.Fatal(err)
		}
		return replaced
	}

	execute(file("tables.sql"))
	jackson, err := devstack.Classpath(t.Context(), "jackson-2.23.1", func(step string) { t.Log(step) },
		devstack.Artifact{Group: "com.fasterxml.jackson.core", Name: "jackson-databind", Version: "2.23.1"})
	if err != nil {
		t.Fatal(err)
	}

	file("pg_shop.ts")
	file("postgres_shop.ts")
	const node = `ln -sfn "$(realpath "$(command -v tsc-shop)" | sed 's|/node_modules/.*|/node_modules|')" node_modules
		tsc-shop && node pg_shop.js "$0" && node postgres_shop.js "$0"`

	commands := map[string][]string{}
	for name, program := range map[string][]string{
		"django":     {"python-shop", "django_shop.py", e.DatabaseURL},
		"sqlalchemy": {"python-shop", "sqlalchemy_shop.py", e.DatabaseURL},
		"jdbc":       {"java", "Shop.java", ""},
		"pgx":        {"go", "shop/main.go", e.DatabaseURL},
		"node":       {"tsc", "tsconfig.json"},
	} {
		file(program[1])
		switch program[0] {
		case "tsc":
			program = []string{"bash", "-c", node, e.DatabaseURL}
		case "java":
			driver, database := e2e.JDBC(t, e.DatabaseURL)
			program = []string{"java", "-XX:TieredStopAtLevel=1", "-cp", driver + ":" + jackson, "Shop.java", database}
		case "go":
			for _, name := range []string{"go.mod", "go.sum"} { // the example belongs to this module
				text, err := os.ReadFile("../../../" + name)
				if err == nil {
					err = os.WriteFile(filepath.Join(home, "shop", name), text, 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			program = []string{"go", "run", "-C", filepath.Join(home, "shop"), ".", e.DatabaseURL}
		}

		cmd := await.Command(t, program[0], program[1:]...)
		cmd.Dir = home
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
		commands[name] = program
	}

	// The page says that these drivers report success without their guard.
	for _, guard := range []struct{ program, file, code, harmless string }{
		{"django", "django_shop.py", `cursor.execute("select 1")`, "pass"},
		{"sqlalchemy", "sqlalchemy_shop.py", `session.execute(text("select 1"))`, "pass"},
		{"jdbc", "Shop.java", `check.execute("select 1");`, ""},
		{"node", "pg_shop.ts", `command !== "COMMIT"`, "!command"},
	} {
		unguarded := strings.Replace(file(guard.file), guard.code, guard.harmless, 1)
		if err := os.WriteFile(filepath.Join(home, guard.file), []byte(unguarded), 0o600); err != nil {
			t.Fatal(err)
		}

		program := commands[guard.program]
		cmd := await.Command(t, program[0], program[1:]...)
		cmd.Dir = home
		out, err := cmd.CombinedOutput()
		if err == nil || !strings.Contains(string(out), "an aborted transaction reported success") {
			t.Errorf("%s without its guard: got %v, want a false success\n%s", guard.file, err, out)
		}
	}

	awaitBodies(e, []string{
		`{"order": "django"}`, `{"order": "sqlalchemy"}`, `{"order": "pgx"}`, `{"order":"jdbc \"1\""}`,
		`{"order":"pg"}`, `[{"a":1}]`, "\x08\x01\x00\xff", `{"order":"postgres"}`, `[{"a":1}]`, "\x08\x01\x00\xff",
	})
}

// awaitBodies waits until the topic has exactly the messages with these bodies,
// in any order.
func awaitBodies(e *servicetest.Env, want []string) {
	e.T.Helper()
	slices.Sort(want)

	await.Success(e.T, servicetest.RecoverLimit, func() error {
		var got []string
		for _, copies := range e.Visible() {
			for _, m := range copies {
				got = append(got, string(m.Body))
			}
		}
		slices.Sort(got)

		if diff := cmp.Diff(want, got); diff != "" {
			return fmt.Errorf("messages (-want +got):\n%s", diff)
		}
		return nil
	})
}
