package commands

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/client"
	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// stoppedGroup is a consumer group without a consumer. The test writes its dead letters,
// and reads its retry topic.
type stoppedGroup struct {
	*servicetest.Env
	name string
}

func newStoppedGroup(t *testing.T) stoppedGroup {
	e := servicetest.NewEnv(t)
	g := stoppedGroup{Env: e, name: "billing-" + e.Group}

	err := errors.Join(
		e.MQ.Admin().CreateTopic(t.Context(), remoting.DeadLetterPrefix+g.name, 1),
		e.MQ.Admin().SetConsumerOffset(t.Context(), "broker-a", g.name, e.Topic, 0, 0))
	if err != nil {
		t.Fatal(err)
	}

	return g
}

// giveUp adds a dead letter. Its transaction's id is also its message id and its body.
func (g stoppedGroup) giveUp(topic, id string) {
	g.T.Helper()
	_, err := g.MQ.Sender().Send(g.T.Context(), "broker-a", &remoting.SendRequest{
		Topic:   remoting.DeadLetterPrefix + g.name,
		UniqKey: id,
		Body:    fmt.Appendf(nil, "%q", id),
		Properties: remoting.Properties{
			{Name: remoting.PropRetryTopic, Value: topic},
			{Name: remoting.PropKeys, Value: id + " customer-1"},
			{Name: "TX_ID", Value: id},
			{Name: "TX_KIND", Value: "order.create"},
		},
	})
	if err != nil {
		g.T.Fatal(err)
	}
}

// awaitReplayed returns the ids in the group's retry topic, once the last one is there.
func (g stoppedGroup) awaitReplayed(last string) (ids []string) {
	g.T.Helper()
	await.Success(g.T, servicetest.ReadyTimeout, func() error {
		for !slices.Contains(ids, last) {
			pulled, err := g.MQ.Reader().Pull(
				g.T.Context(), "broker-a", g.name, remoting.RetryPrefix+g.name, 0, int64(len(ids)), 32, 0)
			if len(pulled.Messages) == 0 {
				return fmt.Errorf("got %d messages (%v), want %s among them", len(ids), err, last)
			}
			for _, m := range pulled.Messages {
				ids = append(ids, m.UniqKey())
			}
		}
		return nil
	})

	return ids
}

func newClient(t *testing.T, s *servicetest.Service, options ...client.Option) *client.Client {
	api, err := client.New(s.URL, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(api.CloseIdleConnections)

	return api
}

func (g stoppedGroup) request() client.ReplayRequest {
	return client.ReplayRequest{DeadLetterFilter: client.DeadLetterFilter{Group: g.name}, Reason: "fixed"}
}

// TestReplayRespectsKeys: a key lists and replays only what it may see, and nobody sees
// the group's dead letters from another application's topic.
func TestReplayRespectsKeys(t *testing.T) {
	t.Parallel()
	g := newStoppedGroup(t)

	file := filepath.Join(t.TempDir(), "keys")
	keys := make(map[string]string)
	for name, flags := range map[string]string{
		"acme":     "--scope read,operate --tenant acme",
		"reader":   "--scope read",
		"topics":   "--scope read,operate --topic elsewhere",
		"kinds":    "--scope read,operate --kind slow",
		"operator": "--scope read,read:payload,operate",
	} {
		keys[name] = servicetest.NewKey(t, file, name, strings.Fields(flags)...)
	}
	s := g.Start("TXSVC_API_KEYS_FILE=" + file).Ready()
	await.True(t, servicetest.ReadyTimeout, "the tenant is known", func() bool {
		return g.Value(`SELECT count(*) FROM txsvc.tenants`) > 0
	})

	g.giveUp("foreign", "other-app")
	for _, id := range []string{"zeta/z", "acme/a", "plain", "last"} {
		g.giveUp(g.Topic, id)
	}

	run := func(key, args string) string {
		env := []string{"TXSVC_URL=" + s.URL, "TXSVC_API_KEY=" + keys[key]}
		out, _ := servicetest.Command(t, env, strings.Fields("dead-letters "+args+" --group "+g.name)...)
		return out
	}
	list := func(key string) (ids []string) {
		api := newClient(t, s, client.WithKey(keys[key]))
		q := client.DeadLetterQuery{DeadLetterFilter: client.DeadLetterFilter{Group: g.name}, Limit: 1}
		for isFirst := true; isFirst || q.Cursor != ""; isFirst = false {
			page, err := api.DeadLetters(t.Context(), q)
			if err != nil {
				t.Fatal(err)
			}
			for _, l := range page.Items {
				ids = append(ids, l.Transaction)
			}
			q.Cursor = page.NextCursor
		}
		return ids
	}

	await.True(t, servicetest.ReadyTimeout, "all are listed", func() bool { return len(list("operator")) == 4 })
	for key, want := range map[string]string{
		"operator": "zeta/z acme/a plain last", "reader": "plain last", "acme": "a", "topics": "", "kinds": "",
	} {
		if got := strings.Join(list(key), " "); got != want {
			t.Errorf("%s: got %q, want %q", key, got, want)
		}
	}

	// The console says "All is well" only after a complete count.
	wantCount := func(key, want string) {
		t.Helper()
		await.Success(t, servicetest.ReadyTimeout, func() error {
			if _, got := s.PageWithKey("/v1/dead-letters", keys[key]); !strings.Contains(got, want) {
				return fmt.Errorf("%s: got %s, want %s", key, got, want)
			}
			return nil
		})
	}
	wantCount("reader", `"complete":false,"detail":"tenants have open dead letters`)
	wantCount("acme", `"complete":true`)

	for _, step := range []struct{ key, args, want string }{
		{"reader", "list --payload", "does not have the scope read:payload"},
		{"operator", "list --payload --transaction plain", "customer-1\n  payload: \"plain\"\n"},
		{"reader", "replay --reason no", "does not have the scope operate"},
		{"topics", "replay --reason no", "replayed 0 of 0"},
		{"kinds", "replay --reason no", "replayed 0 of 0"},
		{"acme", "replay --reason no --transaction zeta/z", "replayed 0 of 0"},
		{"operator", "replay --reason no --until 1h", "replayed 0 of 0"},
		{"operator", "replay --reason look --dry-run --since 1h", "would replay 4 of 4"},
		{"acme", "replay --reason fixed", "replayed 1 of 1"},
		{"acme", "list", "no open dead letters"},
		{"operator", "replay --reason fixed --message-id plain", "replayed 1 of 1"},
		{"operator", "replay --reason lost --again --transaction acme/a", "replayed 1 of 1"},
		{"operator", "replay --reason fixed", "replayed 2 of 2"},
	} {
		if got := run(step.key, step.args); !strings.Contains(got, step.want) {
			t.Errorf("%s %s: got %q, want %q", step.key, step.args, got, step.want)
		}
	}

	if got, want := strings.Join(g.awaitReplayed("last"), " "), "acme/a plain acme/a zeta/z last"; got != want {
		t.Errorf("the group gets %q, want %q", got, want)
	}
	const audited = `SELECT count(*) FROM txsvc.audit WHERE action = 'POST /v1/dead-letters/replays'
		AND reason = 'fixed' AND outcome = 'done' AND target LIKE 'billing-%'`
	if got := g.Value(audited); got != 3 {
		t.Errorf("got %d audit records, want 3", got)
	}

	wantCount("reader", `"complete":true`)
	status, got := s.PageWithKey("/v1/dead-letters", keys["acme"])
	if status != http.StatusOK || !strings.Contains(got, `"count":1,`) || !strings.Contains(got, `"open":0,`) {
		t.Errorf("the tenant's counts: got %d %s, want one that was replayed", status, got)
	}
}

// TestReplayTwiceAndAfterCrash: a replica that dies before it marks a batch loses
// nothing, and two replicas that replay at once send each dead letter once.
func TestReplayTwiceAndAfterCrash(t *testing.T) {
	t.Parallel()
	const letters, batch = 350, 100
	g := newStoppedGroup(t)

	var want []string
	for n := range letters {
		want = append(want, fmt.Sprint("m", n))
		g.giveUp(g.Topic, want[n])
	}

	dying := g.Start().Ready()
	await.True(t, servicetest.ReadyTimeout, "all are known", func() bool {
		_, got := dying.Page("/v1/dead-letters")
		return strings.Contains(got, fmt.Sprintf(`"open":%d,`, letters))
	})

	lock, err := g.DB.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lock.Rollback(t.Context()) }()
	if _, err := lock.Exec(t.Context(), `SELECT FROM txsvc.dead_letters WHERE queue_offset = 0 FOR UPDATE`); err != nil {
		t.Fatal(err)
	}

	var replays sync.WaitGroup
	replays.Go(func() { _, _ = newClient(t, dying).ReplayDeadLetters(t.Context(), g.request(), nil) })
	await.True(t, servicetest.ReadyTimeout, "the first marks wait", func() bool {
		return g.Value(`SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock'`) > 0
	})
	dying.Kill()
	replays.Wait()
	_ = lock.Rollback(t.Context())

	for _, s := range g.Replicas(2) {
		replays.Go(func() {
			if got, err := newClient(t, s.Ready()).ReplayDeadLetters(t.Context(), g.request(), nil); err != nil || !got.Complete {
				t.Errorf("got %+v (%v), want a complete replay", got, err)
			}
		})
	}
	replays.Wait()

	// The replica that died has sent a part of the first batch, or all of it.
	got := g.awaitReplayed(want[letters-1])
	repeats := len(got) - letters
	if repeats < 1 || repeats > batch || !slices.Equal(got, slices.Concat(want[:repeats], want)) {
		t.Errorf("the group gets %v, want up to %d repeats, and then each dead letter in its order", got, batch)
	}
}

// TestReplayOfCompressedBody: a body that only fits its broker when it is compressed
// arrives whole, and without earlier tries.
func TestReplayOfCompressedBody(t *testing.T) {
	t.Parallel()
	g := newStoppedGroup(t)

	const compressed = 1
	m := &remoting.Message{SysFlag: compressed, Flag: 7, Body: make([]byte, 5<<20), ReconsumeTimes: 17}
	properties := remoting.Properties{
		{Name: remoting.PropUniqKey, Value: "large"}, {Name: remoting.PropRetryTopic, Value: g.Topic},
	}
	await.Success(t, servicetest.ReadyTimeout, func() error { // the broker may be busy
		return g.MQ.Sender().SendBack(t.Context(), "broker-a", "staging-"+g.Group, g.name, m, properties)
	})
	g.awaitReplayed("large")

	pulled, err := g.MQ.Reader().Pull(t.Context(), "broker-a", g.name, remoting.RetryPrefix+g.name, 0, 0, 1, 0)
	if err != nil {
		t.Fatal(err)
	}
	if got := pulled.Messages[0]; !slices.Equal(got.Body, m.Body) || got.Flag != m.Flag || got.ReconsumeTimes != 0 {
		t.Errorf("got %d bytes, flag %d and %d tries, want %d, 7 and 0", len(got.Body), got.Flag, got.ReconsumeTimes, len(m.Body))
	}
}
