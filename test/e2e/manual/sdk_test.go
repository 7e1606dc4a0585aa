//go:build full || long

package manual

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// generatedClients has commands that generate a client in an empty directory,
// and run its own tests and the example in clients/README.md. .ci/tools
// installs the tools.
var generatedClients = map[string]string{
	"ts": `cp -r "$CLIENTS"/typescript/{package.json,tsconfig.json,src,test} .
		mv example.ts test/
		ln -s "$(realpath "$(command -v openapi-typescript)" | sed 's|/node_modules/.*|/node_modules|')" node_modules
		npm test
		node build/example.js`,
	"python": `cp "$CLIENTS"/python/{generate,generator.yaml,test_client.py} .
		PATH=$(dirname "$(realpath "$(command -v openapi-python-client)")"):$PATH
		./generate
		python -m unittest -v test_client
		python example.python`,
	"go": `mv example.go main.go
		cd "$CLIENTS" && go run "$OLDPWD/main.go"`,
}

// TestClientsOfOtherLanguages generates the clients for TypeScript and Python
// from openapi.yaml, and uses them with a real service.
func TestClientsOfOtherLanguages(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	kinds, err := os.ReadFile(e.Config)
	if err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(string(kinds) + `  echo: {topic: ` + e.Topic +
		`, local: {sql: "SELECT @payload AS payload, @payload->>'id' AS digits"}}`)
	s, key := e2e.ServeKey(e)

	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}

	t.Run("languages", func(t *testing.T) {
		for language, commands := range generatedClients {
			t.Run(language, func(t *testing.T) {
				t.Parallel()
				cmd := await.Command(t, "bash", "-euo", "pipefail", "-c", commands)
				cmd.Dir = t.TempDir()

				blocks := e2e.Fenced(t, "clients/README.md", language)
				if len(blocks) != 1 {
					t.Fatalf("got %d examples in clients/README.md, want 1", len(blocks))
				}
				text := strings.ReplaceAll(blocks[0], "http://127.0.0.1:8080", s.URL)
				if err := os.WriteFile(filepath.Join(cmd.Dir, "example."+language), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}

				cmd.Env = append(os.Environ(), "OPENAPI="+root+"/openapi.yaml", "CLIENTS="+root+"/clients",
					"TXSVC_URL="+s.URL, "TXSVC_API_KEY="+key, "TXSVC_TOPIC="+e.Topic)
				out, err := cmd.CombinedOutput()
				if err != nil || !strings.Contains(string(out), "-1001 committed delivered\n") {
					t.Errorf("got %v and %s, want the orders of the examples", err, servicetest.Tail(string(out), 6000))
				}
			})
		}
	})

	if got := len(e.Committed()); got != 9 {
		t.Errorf("got %d committed orders, want 3 of examples and 6 of tests", got)
	}
}

// TestCurlRecipes runs the commands in clients/README.md in their order.
func TestCurlRecipes(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s, key := e2e.ServeKey(e)

	blocks := e2e.Fenced(t, "clients/README.md", "sh")
	want := []string{`"replayed":false`, `"id":"order-1001"`, `"id":"order-1003"`, `"next_cursor":null`}
	if len(blocks) != len(want) {
		t.Fatalf("got %d blocks of commands, want %d", len(blocks), len(want))
	}

	dir := t.TempDir()
	for i, block := range blocks {
		cmd := await.Command(t, "bash", "-euo", "pipefail", "-c", block)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "TXSVC_URL="+s.URL, "TXSVC_API_KEY="+key)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want[i]) {
			t.Errorf("%s\ngot %s (%v), want %s in it", block, out, err, want[i])
		}
	}

	order, err := os.ReadFile(filepath.Join(dir, "order.json"))
	if err != nil {
		t.Fatal(err)
	}
	await.True(t, servicetest.RecoverLimit, "the message of the file", func() bool {
		messages := e.Visible()["order-1003"]
		return len(messages) == 1 && string(messages[0].Body) == strings.TrimSpace(string(order))
	})
}
