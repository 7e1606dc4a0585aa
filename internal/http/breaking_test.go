//go:build full || long

package http_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// released is openapi.yaml of the last release.
const released = "../../docs/openapi-released.yaml"

// breakingChanges returns the changes from the first document to the second one that
// break clients; empty: none. The service refuses unknown fields, so removing a
// field from a request breaks clients. oasdiff by itself only warns of that, so
// the file of severity levels turns it into an error. The same file lets answers
// get new fields, as docs/api.md says.
func breakingChanges(t *testing.T, before, after string) string {
	t.Helper()

	before = withoutAnyOfAnything(t, before)
	after = withoutAnyOfAnything(t, after)
	out, err := exec.CommandContext(t.Context(), "oasdiff", "breaking", "--fail-on", "ERR",
		"--severity-levels", "testdata/oasdiff-levels.txt",
		"--format", "singleline", "--flatten-allof", before, after).CombinedOutput()
	if err == nil {
		return ""
	}

	exit, ok := err.(*exec.ExitError) //nolint:errorlint // Cmd returns this error unwrapped
	if !ok || exit.ExitCode() != 1 {
		t.Fatalf("oasdiff: %v: %s", err, out)
	}

	return string(out)
}

// withoutAnyOfAnything copies the document without "anyOf: [{}, {type:
// 'null'}]", and returns the copy's path. A schema allows any JSON with or
// without that line, but oasdiff reports a difference.
func withoutAnyOfAnything(t *testing.T, document string) string {
	t.Helper()

	text, err := os.ReadFile(document)
	if err != nil {
		t.Fatal(err)
	}
	text = regexp.MustCompile(`\n *anyOf: \[{}, {type: 'null'}]`).ReplaceAll(text, nil)

	same := filepath.Join(t.TempDir(), filepath.Base(document))
	if err := os.WriteFile(same, text, 0o600); err != nil {
		t.Fatal(err)
	}

	return same
}

// TestNothingBreaksClients: clients of the last release can use this version.
// See CONTRIBUTING.md for what to do at a release.
func TestNothingBreaksClients(t *testing.T) {
	if found := breakingChanges(t, released, "../../openapi.yaml"); found != "" {
		t.Errorf("openapi.yaml breaks clients of %s:\n%s", released, found)
	}
}

// TestBreakingIsFound: the check above finds changes that break clients, and
// accepts those that do not.
func TestBreakingIsFound(t *testing.T) {
	text, err := os.ReadFile(released)
	if err != nil {
		t.Fatal(err)
	}

	for name, tc := range map[string]struct {
		old, new string
		want     string // the name of the check in oasdiff; empty: the change breaks nothing
	}{
		"answer loses a field": {
			"        replayed:\n          type", "        repeated:\n          type",
			"response-required-property-removed",
		},
		"answer may lack a field": {"        - replayed\n", "", "response-property-became-optional"},
		"request loses a field": {
			"        local_arg:\n          $ref: '#/components/schemas/LocalArg'\n",
			"",
			"request-property-removed",
		},
		"request loses a value": {
			"enum: [sync, async, oneway]", "enum: [sync, async]",
			"request-property-enum-value-removed",
		},
		"request has to have a field": {
			"required: [shard_key, payload]", "required: [shard_key, payload, id]",
			"request-property-became-required",
		},
		"request takes less": {
			"minLength: 1\n      maxLength: 255", "minLength: 1\n      maxLength: 64",
			"request-property-max-length-decreased",
		},
		"path is gone": {"  /v1/kinds:", "  /v1/sorts:", "api-path-removed"},
		"header is refused": {
			"        - $ref: '#/components/parameters/IdempotencyKey'\n",
			"",
			"request-parameter-removed",
		},
		"success gets another status": {
			"'202': {$ref: '#/components/responses/Undecided'}",
			"'206': {$ref: '#/components/responses/Undecided'}",
			"response-success-status-removed",
		},
		"request gets an option": {
			"      properties:\n        shard_key:",
			"      properties:\n        priority: {type: integer}\n        shard_key:",
			"",
		},
		"answer gets a field": {
			"        replayed:\n",
			"        region: {type: string}\n        replayed:\n",
			"",
		},
		"a new path": {
			"  /v1/kinds:",
			"  /v1/more:\n    get:\n      operationId: more\n      responses: {'200': {description: " +
				"More.}}\n  /v1/kinds:",
			"",
		},
		"another failure": {"'415': {$ref", "'418': {description: A teapot.}\n        '415': {$ref", ""},
		"other words":     {"summary: Run one transaction", "summary: Run a transaction", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			changed := strings.Replace(string(text), tc.old, tc.new, 1)
			if changed == string(text) {
				t.Fatalf("the document does not have %q", tc.old)
			}

			file := filepath.Join(t.TempDir(), "openapi.yaml")
			if err := os.WriteFile(file, []byte(changed), 0o600); err != nil {
				t.Fatal(err)
			}

			found := breakingChanges(t, released, file)
			if (found == "") != (tc.want == "") || !strings.Contains(found, tc.want) {
				t.Errorf("got %q, want %q", found, tc.want)
			}
		})
	}
}
