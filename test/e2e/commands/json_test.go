package commands

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestJSON: with --json, standard output is JSON. Commands that are not listed
// here have tests of their own that read their JSON.
func TestJSON(t *testing.T) {
	t.Parallel()
	path, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}

	keys := filepath.Join(t.TempDir(), "keys.yaml")
	database := "TXSVC_DATABASE_URL=" + stacktest.NewDatabase(t)
	for _, tt := range []struct {
		args string
		want string // a part of the output
	}{
		{"version", `"version":`},
		{"migrate up", `"applied":true`},
		{"migrate status", `"set":"core"`},
		{"migrate grants --owner a --service b", `"statements":`},
		{"check-config ../../../internal/config/dev.yaml", `"kinds":[{`},
		{"keys new --name shop --scope read --file " + keys, `"key":"txsvc_`},
		{"keys list --file " + keys, `"name": "shop"`},
		{"keys revoke shop --file " + keys, `"removed":1`},
		{"completion bash", `"script":`},
	} {
		cmd := await.Command(t, path, append(strings.Fields(tt.args), "--json")...)
		cmd.Env = append(cmd.Environ(), database)
		out, err := cmd.Output()
		if err != nil {
			t.Errorf("txsvc %s --json: %v", tt.args, err)
			continue
		}

		for values := json.NewDecoder(bytes.NewReader(out)); values.More(); {
			var value any
			if err := values.Decode(&value); err != nil {
				t.Errorf("txsvc %s --json: got %s (%v), want JSON", tt.args, out, err)
				break
			}
		}
		if !strings.Contains(string(out), tt.want) {
			t.Errorf("txsvc %s --json: got %s, want %s in it", tt.args, out, tt.want)
		}
	}
}
