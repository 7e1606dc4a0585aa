//go:build full || long

package releases

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

func TestUpgradeFromLastRelease(t *testing.T) {
	t.Parallel()
	testUpgrade(t, releases[len(releases)-1])
}

// testUpgrade lets a release store a row in each state that it knows, and then
// follows docs/operations.md#upgrading with the manual's roles. Today's service
// must repeat the stored answers, and deliver each message once and in order.
func testUpgrade(t *testing.T, r release) {
	u := install(t, r)

	u.leaveOrphanAndOversized()
	replica := u.start()
	u.storeRequests(replica)
	u.storePublished()
	u.awaitStates() // the broker's check-back for the orphan comes within 36 s
	u.checkRefusal()
	replica.Stop()

	u.leaveUnfinished()
	u.leaveWaiting()
	u.awaitStates()

	stopPublishing := u.publishThroughout()
	if out, err := u.migrateUp(u.current); err != nil {
		t.Fatalf("migrate up: %v\n%s", err, out)
	}
	u.Binary = u.current
	u.Timing = u.currentTiming
	s := u.start()
	stopPublishing()

	u.checkAnswers(s)
	u.checkPublishedIDs()
	u.finishOpenWork(s)
	u.checkDeliveries()
	u.checkLoss(s)
}

// upgrade is the installation that a test upgrades, and what it has stored.
type upgrade struct {
	*servicetest.Env
	release       release
	logins        e2e.Logins
	events        string // the topic of published messages
	current       string // today's program
	currentTiming txn.Timing

	states  map[string]string         // by id, in the words of docs/internals/storage.md
	answers map[string]map[string]any // by id: the release's answer to a repeated request
	counted []request                 // the committed requests of kinds that count
	visible map[string]int            // by id: the copies that consumers must get in the end
}

// config works with each release that has the features, and with today's program.
// Its kinds count the transactions of each shard key, so the results show the order
// of the commits, and whether anything ran twice.
const (
	config = `
kinds:
  half: {topic: %[1]s, tag: created, local: {sql: "%[2]s"}}
  ordered: {topic: %[1]s, ordered: true, local: {sql: "%[2]s"}}
  outbox: {topic: %[1]s, ordered: true, delivery: outbox, body: result, local: {sql: "%[2]s"}}
  payment:
    topic: %[1]s
    selector: {type: queue}
    local:
      sql: |
        INSERT INTO payments VALUES (@id, (@payload->>'amount')::bigint, @local_arg->>'currency') RETURNING id, amount
`
	externalConfig = "  external: {topic: %s, local: {external: {expires_after: 1h}}}\n"
	publishConfig  = "topics: {%s: {}, %s: {ordered: true}}\n"
)

// install builds the release, and lets it migrate a new database.
func install(t *testing.T, r release) *upgrade {
	t.Helper()

	e := e2e.WithCountedKinds(servicetest.NewEnvOn(t, stacktest.NewDatabase(t), stacktest.Shared(t).Nameservers))
	e.Exec(`CREATE TABLE payments (id text PRIMARY KEY, amount bigint CHECK (amount > 0), currency text)`)

	current, err := servicetest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	u := &upgrade{
		Env:           e,
		release:       r,
		logins:        e2e.GrantRoles(e),
		events:        e.Topic + "-events",
		current:       current,
		currentTiming: e.Timing,
		states:        make(map[string]string),
		answers:       make(map[string]map[string]any),
		visible:       make(map[string]int),
	}
	if err := e.MQ.Admin().CreateTopic(t.Context(), u.events, servicetest.Queues); err != nil {
		t.Fatal(err)
	}

	text := fmt.Sprintf(config, e.Topic, e2e.CountSQL)
	if r.has(sinceExternal) {
		text += fmt.Sprintf(externalConfig, e.Topic)
	}
	if r.has(sincePublish) {
		text += fmt.Sprintf(publishConfig, e.Topic, u.events)
	}
	e.Config = e.WriteConfig(text)

	e.Binary = r.build(t)
	e.Timing = txn.Timing{} // each release has other names for its durations
	if out, err := u.migrateUp(e.Binary); err != nil {
		t.Fatalf("the release's migrate up: %v\n%s", err, out)
	}

	return u
}

func (u *upgrade) migrateUp(program string) (output string, err error) {
	up := await.Command(u.T, program, "migrate", "up")
	up.Env = []string{"TXSVC_DATABASE_URL=" + u.logins.Owner}
	out, err := up.CombinedOutput()

	return string(out), err
}

// start starts a replica with more variables, and waits until it is ready.
func (u *upgrade) start(variables ...string) *servicetest.Service {
	u.T.Helper()
	return u.Start(append(variables, "TXSVC_DATABASE_URL="+u.logins.Service)...).Ready()
}

// checkRefusal runs today's migrate up beside the release's idle replica.
func (u *upgrade) checkRefusal() {
	u.T.Helper()

	if out, err := u.migrateUp(u.current); err == nil || !strings.Contains(out, "stop all replicas") {
		u.T.Fatalf("migrate up beside a replica: got %q, %v, want a refusal", out, err)
	}
	if got := u.Value(`SELECT max(version_id) FROM txsvc.migrations_core`); got != u.release.schema {
		u.T.Fatalf("after the refusal: got schema %d, want %d", got, u.release.schema)
	}
}

// checkAnswers repeats each stored request, and sends another request with its id.
func (u *upgrade) checkAnswers(s *servicetest.Service) {
	u.T.Helper()

	for _, r := range u.requests() {
		want := u.answers[r.id]
		got := answer(s, r.body)
		maps.DeleteFunc(got, func(name string, _ any) bool {
			_, known := want[name]
			return !known // fields may be added
		})
		if diff := cmp.Diff(want, got); diff != "" {
			u.T.Errorf("%s (-released +today):\n%s", r.id, diff)
		}

		u.checkMismatch(s, r)
	}

	// The release has died before it could answer most of these.
	for _, r := range u.counted {
		got := answer(s, r.body)
		result, _ := got["result"].(map[string]any)
		if got["state"] != "committed" || got["replayed"] != true || result["n"] != float64(r.n) {
			u.T.Errorf("%s: got %v, want a replay with the result %d", r.id, got, r.n)
		}

		u.checkMismatch(s, r)
	}
}

func (u *upgrade) checkMismatch(s *servicetest.Service, r request) {
	u.T.Helper()

	got := answer(s, strings.Replace(r.body, r.part, r.other, 1))
	if got["status"] != float64(http.StatusUnprocessableEntity) || got["code"] != "idempotency_mismatch" {
		u.T.Errorf("another request with the id %s: got %v, want 422 idempotency_mismatch", r.id, got)
	}
}

// finishOpenWork does what the stored rows wait for, as clients and operators would.
func (u *upgrade) finishOpenWork(s *servicetest.Service) {
	u.T.Helper()

	fence, err := s.Get("fence")
	if err != nil || fence.State != "rolled_back" {
		u.T.Errorf("got %s, %v, want the orphan rolled back", fence.Raw, err)
	}
	if got := answer(s, orphan.body); got["status"] != float64(http.StatusCreated) || got["replayed"] == true {
		u.T.Errorf("the orphan's request again: got %v, want a new commit", got)
	}
	u.expect(orphan)

	if u.release.has(sinceExternal) {
		s.MustPost("/v1/transactions/prepared/commit", `{}`, http.StatusOK)
		u.visible["prepared"] = 1
	}

	if got := u.storedStates()["behind-parked"]; got != "pending" {
		u.T.Errorf("the message behind the parked one is %s, want it pending", got)
	}
	u.Exec(`UPDATE txsvc.transactions SET body = '{"n": 1}' WHERE id = 'parked'`)
	s.MustPost("/v1/transactions/parked/redeliver", `{}`, http.StatusAccepted)
}

// checkDeliveries compares the topics with the rows, and with what the test has sent.
func (u *upgrade) checkDeliveries() {
	u.T.Helper()

	// Today's service answers the check-backs for the release's half messages.
	e2e.AwaitNothingUnsent(u.Env)
	e2e.AwaitCheckbacksEnded(u.Env)

	u.Check(servicetest.RecoverLimit, servicetest.Scope{
		Rows:   `delivery <> 'none'`,
		Line:   `coalesce((result->>'n')::int, (SELECT n FROM numbers WHERE numbers.id = current.id), 0)`,
		Topics: []string{u.Topic, u.events},
	})

	got := make(map[string]int)
	for _, topic := range []string{u.Topic, u.events} {
		reader := *u.Env
		reader.Topic = topic
		for id, copies := range reader.Visible() {
			got[id] += len(copies)
		}
	}
	if diff := cmp.Diff(u.visible, got); diff != "" {
		u.T.Errorf("copies by id (-want +got):\n%s", diff)
	}

	if got, want := u.Value(`SELECT sum(n) FROM counters`), len(u.counted)+countedRequests; got != want {
		u.T.Errorf("the kinds have counted %d transactions, want %d", got, want)
	}
}

// checkLoss expects that today's service has ended the release's repair, and that
// the consumer group gets the message that was sent again.
func (u *upgrade) checkLoss(s *servicetest.Service) {
	u.T.Helper()
	if !u.release.has(sinceRepair) {
		return
	}

	await.Success(u.T, 2*time.Minute, func() error {
		_, page := s.Page("/v1/losses")
		if strings.Count(page, `"noticed_at"`) != 1 || !strings.Contains(page, `"state":"repaired"`) ||
			!strings.Contains(page, `"missing":1,`) {
			return fmt.Errorf("got %s, want one repaired loss of one message", page)
		}
		return nil
	})

	if u.release.has(sinceRewinding) {
		lost := u.AwaitOneMessage("lost")
		offset, err := u.MQ.Reader().ConsumerOffset(u.T.Context(), broker, u.consumers(), u.Topic, u.queueOf("lost"))
		if err != nil || offset > lost.QueueOffset {
			u.T.Errorf("the group is at %d (%v), and skips the lost message at %d", offset, err, lost.QueueOffset)
		}
	}
}
