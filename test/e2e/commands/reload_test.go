package commands

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestReload changes the kinds several times under load. No request fails, and
// each keeps the definition that its kind had when the request began. All
// messages are visible once and in order. An invalid file changes nothing.
func TestReload(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	write := func(answer, more string) {
		t.Helper()
		text := fmt.Sprintf(`
kinds:
  slow:
    topic: %[1]s
    timeout: 20s
    local: {sql: "with held as materialized (select pg_advisory_xact_lock(hashtext(@shard_key))) select %[2]s as answer, 1 as n from held"}
  half: {topic: %[1]s, ordered: true, local: {sql: "%[3]s"}}
  outbox: {topic: %[1]s, ordered: true, delivery: outbox, local: {sql: "%[3]s"}}
`, e.Topic, answer, e2e.CountSQL)
		if err := os.WriteFile(e.Config, []byte(text+more), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	write("'first'", "")
	s := e.Start().Ready()

	reload := func(want string) {
		t.Helper()
		before := strings.Count(s.Log.String(), want)
		s.Signal(syscall.SIGHUP)
		await.True(t, servicetest.ReadyTimeout, want, func() bool {
			return strings.Count(s.Log.String(), want) > before
		})
	}

	requests := e2e.StartStream(t, []*servicetest.Service{s}, 40, func(n int) string {
		return e2e.CountedRequest([]string{"half", "outbox"}[n%2], fmt.Sprint("n-", n), fmt.Sprint("key-", n%5))
	})

	release := e.Hold("held")
	defer release()
	held := s.PostInBackground(e2e.SlowRequest("held", "held"))
	await.True(t, servicetest.ReadyTimeout, "local transaction that waits", func() bool {
		return s.Metric(`txsvc_stage_seconds_count{kind="slow",stage="half"}`) > 0
	})

	write("'second'", "  new: {topic: "+e.Topic+", local: {sql: select 1 as n}}\n")
	reload(`"added":["kinds.new"],"removed":[],"changed":["kinds.slow"]`)
	a := s.MustPost("/v1/transactions", e2e.SlowRequest("after", "other"), http.StatusCreated)
	if !strings.Contains(string(a.Result), `"answer":"second"`) {
		t.Errorf("after the change: got %s, want the new kind's result", a.Raw)
	}
	s.MustPost("/v1/transactions", `{"kind": "new", "id": "new", "shard_key": "k", "payload": {}}`, http.StatusCreated)

	release()
	if a := <-held; !strings.Contains(string(a.Result), `"answer":"first"`) || a.State != "committed" {
		t.Errorf("the request from before: got %s, want the result of the kind that it began with", a.Raw)
	}

	write("'never'", "  bad: {topc: x}\n")
	reload("the changed kinds are not used")
	a = s.MustPost("/v1/transactions", e2e.SlowRequest("still", "other"), http.StatusCreated)
	if !strings.Contains(string(a.Result), `"answer":"second"`) {
		t.Errorf("after mistakes: got %s, want the kind from before", a.Raw)
	}

	write("'third'", "")
	reload(`"removed":["kinds.new"]`)
	s.MustPost("/v1/transactions", `{"kind": "new", "id": "new-2", "shard_key": "k", "payload": {}}`,
		http.StatusNotFound)

	requests.End()
	if seen := requests.Between(time.Time{}, time.Now()); seen.Count(http.StatusCreated) != len(seen) {
		t.Errorf("got %s, want 201 for all", seen)
	} else {
		t.Log(seen)
	}
	e.CheckInOrder(servicetest.RecoverLimit)
}

// TestReloadLeavesNoLease reloads an unchanged file on two replicas that share
// ordered keys. A row that a stopping generation has claimed and not sent would
// stop its key until the lease ends, and then be claimed again.
func TestReloadLeavesNoLease(t *testing.T) {
	t.Parallel()
	e := e2e.WithCountedKinds(servicetest.NewEnv(t))
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  outbox: {topic: %s, ordered: true, delivery: outbox, local: {sql: "%s"}}
`, e.Topic, e2e.CountSQL))
	replicas := e.Replicas(2)

	// The claims of both replicas take most of their time, so a reload meets one.
	e.Exec(`
		CREATE FUNCTION slow_claim() RETURNS trigger LANGUAGE plpgsql AS $$
			BEGIN PERFORM pg_sleep(0.005); RETURN NULL; END $$;
		CREATE TRIGGER slow_claim AFTER UPDATE ON txsvc.transactions
			FOR EACH ROW WHEN (NEW.attempts > OLD.attempts) EXECUTE FUNCTION slow_claim()`)

	requests := e2e.StartStream(t, replicas, 100, func(n int) string {
		return e2e.CountedRequest("outbox", fmt.Sprint("n-", n), fmt.Sprint("key-", n%5))
	})

	const delivered = `SELECT count(*) FROM txsvc.transactions WHERE delivery = 'delivered'`
	for i := range 10 {
		before := e.Value(delivered)
		await.True(t, servicetest.RecoverLimit, "deliveries", func() bool { return e.Value(delivered) >= before+20 })

		s := replicas[i%2]
		s.Signal(syscall.SIGHUP)
		s.AwaitLog("reloaded the configuration", i/2+1)
	}

	requests.End()
	e.CheckInOrder(servicetest.RecoverLimit)
	if got := e.Value(`SELECT count(*) FROM txsvc.transactions WHERE attempts > 1`); got != 0 {
		t.Errorf("got %d rows that were claimed again after a lease, want 0", got)
	}
}
