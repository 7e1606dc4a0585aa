package api

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestTopicsOfAKey: a key that is limited to topics sends no further message to
// another topic, neither by a kind's rules nor by its SQL.
func TestTopicsOfAKey(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	other := "other-" + e.Topic
	if err := e.MQ.Admin().CreateTopic(t.Context(), other, 1); err != nil {
		t.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(`topics: {%[1]s: {}, %[2]s: {}}
kinds:
  rule: {topic: %[1]s, local: {sql: select 1 as n}, messages: [{topic: %[2]s}]}
  sql: {topic: %[1]s, local: {sql: "select txsvc.publish(@payload->>'to', 'k', 'x') as id"}}
  steps: {topic: %[1]s, local: {sql: "select txsvc.publish(@payload->>'to', 'k', 'x') as id"}, messages: [{topic: %[1]s, body: /result}]}
`, e.Topic, other))

	file := filepath.Join(t.TempDir(), "keys.yaml")
	narrow := servicetest.NewKey(t, file, "narrow", "--scope", "submit", "--scope", "read", "--topic", e.Topic)
	wide := servicetest.NewKey(t, file, "wide", "--scope", "submit", "--topic", e.Topic, "--topic", other)
	s := e.Start("TXSVC_API_KEYS_FILE=" + file).Ready()

	post := func(key, kind, id, to string, want int) {
		t.Helper()
		got, text := e2e.AskService(s, key, "POST /v1/transactions",
			fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": "k", "payload": {"to": %q}}`, kind, id, to))
		if got != want || want == http.StatusForbidden &&
			!strings.Contains(text, "the key may not use the topic "+other) {
			t.Errorf("%s to %s: got %d %s, want %d", kind, to, got, text, want)
		}
	}

	kinds := []string{"rule", "sql", "steps"}
	for _, kind := range kinds {
		post(narrow, kind, kind, other, http.StatusForbidden)
	}
	if got := e.Value(`SELECT (SELECT count(*) FROM txsvc.published) + count(*)
		FROM txsvc.transactions WHERE state = 'committed'`); got != 0 {
		t.Errorf("got %d messages after the refusals, want none", got)
	}

	for _, kind := range kinds {
		post(wide, kind, kind, other, http.StatusCreated) // the refusal was not stored
	}
	post(narrow, "sql", "own", e.Topic, http.StatusCreated)

	if _, text := e2e.AskService(s, narrow, "GET /v1/kinds", ""); strings.Contains(text, other) ||
		!strings.Contains(text, `"steps"`) {
		t.Errorf("got the kinds %s, want those that the key may use", text)
	}
}
