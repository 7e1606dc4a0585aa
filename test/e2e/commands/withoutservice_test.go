package commands

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestMigrateDeclaresTopics publishes with only PostgreSQL, as a user's CI does.
func TestMigrateDeclaresTopics(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)

	const ownCode = `
topics:
  second: {ordered: true, selector: {type: geo, regions: {eu: [0]}}}
kinds:
  deposit: {topic: second, schema: not-mounted.json, local: {handler: deposit}}
`
	for _, step := range []struct{ name, file, want string }{
		{
			"topic of a kind",
			e.WriteConfig("kinds: {k: {topic: first, local: {sql: select 1}}}"),
			"declared the topic first",
		},
		{"Go code, no schema", e.WriteConfig(ownCode), "declared the topic second"},
		{"other settings", e.WriteConfig("topics: {first: {ordered: true}, third: {}}"), "declared the topic third"},
		{"no file", filepath.Join(t.TempDir(), "missing.yaml"), "warning: failed to declare the topics"},
		{"wrong name", e.WriteConfig("topics: {a/b: {}}"), "warning: failed to declare the topics"},
		{"no YAML", e.WriteConfig("topics: {"), "warning: failed to declare the topics"},
	} {
		env := []string{"TXSVC_DATABASE_URL=" + e.DatabaseURL, "TXSVC_CONFIG=" + step.file}
		out, err := servicetest.Command(t, env, "migrate", "up")
		if err != nil || !strings.Contains(out, step.want) {
			t.Errorf("%s: got %s (%v), want success and %q", step.name, servicetest.Tail(out, 300), err, step.want)
		}
	}

	var got string
	const declared = `SELECT string_agg(name || ' ' || ordered, ', ' ORDER BY name)
		FROM txsvc.topics JOIN txsvc.sending ON topic = name`
	if err := e.DB.QueryRow(t.Context(), declared).Scan(&got); err != nil {
		t.Fatal(err)
	}
	if want := "first false, second true, third false"; got != want {
		t.Errorf("got the topics %q, want %q", got, want)
	}

	e.Exec(`SELECT txsvc.publish('first', 'k', '{}'), txsvc.publish('second', 'k', '{}')`)
}

// TestTailUntilEnd reads a topic whose first queue takes several pulls, and
// whose last queue can no longer be written.
func TestTailUntilEnd(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	const broker = "broker-a"

	tail := func(flags string, wantLines int) string {
		t.Helper()
		env := []string{"TXSVC_NAMESERVERS=" + strings.Join(e.Nameservers, ",")}
		out, err := servicetest.Command(t, env, strings.Fields("tail "+e.Topic+" "+flags)...)
		if got := strings.Count(out, "\n"); err != nil || got != wantLines {
			t.Fatalf("tail %s: got %d lines (%v), want %d\n%s", flags, got, err, wantLines, out)
		}
		return out
	}
	tail("--until-end", 0)

	for i := range 70 {
		m := &remoting.SendRequest{Topic: e.Topic, Body: fmt.Appendf(nil, "%d", i)}
		m.Properties = remoting.Properties{{Name: "color", Value: "red"}}
		if i == 0 {
			m.QueueID = servicetest.Queues - 1
		}
		if _, err := e.MQ.Sender().Send(t.Context(), broker, m); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.AwaitDispatch(t.Context(), broker); err != nil {
		t.Fatal(err)
	}

	share := remoting.QueueData{
		Broker: broker,
		Read:   servicetest.Queues,
		Write:  1,
		Perm:   remoting.PermRead | remoting.PermWrite,
	}
	if err := topictest.Change(t.Context(), e.MQ, e.Topic, share); err != nil {
		t.Fatal(err)
	}

	tail("--until-end", 70)
	tail("--until-end --from-start --count 5", 5)
	if out := tail("--until-end --count 100 --json", 70); !strings.Contains(out, `"color":"red"`) {
		t.Errorf("got %s, want the properties", servicetest.Tail(out, 300))
	}
}
