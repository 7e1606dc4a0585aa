//go:build full || long

package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// generators has commands that generate a client from openapi.yaml in an empty
// directory, build it together with a program in testdata/generated, and run
// that program. .ci/tools installs the tools and libraries.
var generators = map[string]string{
	"typescript": `openapi-typescript openapi.yaml -o api.ts >&2
		cp "$PROGRAMS/order.ts" . && echo '{"type": "module"}' > package.json
		ln -s "$(realpath "$(command -v openapi-typescript)" | sed 's|/node_modules/.*|/node_modules|')" node_modules
		node_modules/.bin/tsc --strict --module nodenext --target es2022 --types node order.ts
		node order.js`,
	"python": `PATH=$(dirname "$(realpath "$(command -v openapi-python-client)")"):$PATH
		openapi-python-client generate --path openapi.yaml --meta none --output-path api >&2
		cp "$PROGRAMS/order.py" . && python order.py`,
}

// TestClientsOfOwnKinds generates clients from the OpenAPI document of a
// running service. Its kinds use two drafts of JSON Schema, and definitions
// with the same names. Each client has to compile, and posts a typed order.
func TestClientsOfOwnKinds(t *testing.T) {
	t.Parallel()
	testGenerators(t, generators)
}

func testGenerators(t *testing.T, generators map[string]string) {
	t.Helper()

	programs, err := filepath.Abs("testdata/generated")
	if err != nil {
		t.Fatal(err)
	}

	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  shop.order:
    path: /v1/shop/orders
    topic: %[1]s
    schema: schemas/order.json
    local: {sql: "SELECT @payload->'items'->0->>'sku' AS sku"}
  shop.refund:
    path: /v1/shop/refunds
    topic: %[1]s
    schema: schemas/refund.json
    local: {sql: "SELECT @id AS id"}
`, e.Topic))
	if err := os.CopyFS(filepath.Join(filepath.Dir(e.Config), "schemas"),
		os.DirFS(filepath.Join(programs, "schemas"))); err != nil {
		t.Fatal(err)
	}

	s, key := e2e.ServeKey(e)
	_, document := s.PageWithKey("/openapi.yaml", key)

	for language, commands := range generators { // one after the other, because each uses the whole machine
		t.Run(language, func(t *testing.T) {
			cmd := await.Command(t, "bash", "-euo", "pipefail", "-c", commands)
			cmd.Dir = t.TempDir()
			if err := os.WriteFile(filepath.Join(cmd.Dir, "openapi.yaml"), []byte(document), 0o600); err != nil {
				t.Fatal(err)
			}

			cache, err := os.UserCacheDir()
			if err != nil {
				t.Fatal(err)
			}
			cmd.Env = append(os.Environ(), "PROGRAMS="+programs, "JARS="+cache+"/txsvc/ci/jars", "TXSVC_URL="+s.URL,
				"TXSVC_API_KEY="+key)
			var log strings.Builder
			cmd.Stderr = &log

			out, err := cmd.Output()
			if want := language + " committed\n"; err != nil || string(out) != want {
				t.Errorf("got %q (%v), want %q\n%s", out, err, want, servicetest.Tail(log.String(), 4000))
			}
		})
	}
}
