//go:build full || long

package releases

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

const broker = "broker-a"

// request is a transaction's request. Replacing part with other in its body
// gives a different request with the same id.
type request struct {
	id, body, part, other string

	n     int // the result of a kind that counts
	since int // the schema from which releases take it
}

// countedRequest returns the n-th request of a shard key, for a kind that counts.
func countedRequest(kind, id, key string, n int) request {
	return request{id: id, body: e2e.CountedRequest(kind, id, key), part: `{"id": `, other: `{"other": `, n: n}
}

// orphan leaves a half message without a transaction.
var orphan = countedRequest("half", "fence", "fence", 1)

// countedRequests is the number of answeredRequests whose kinds count.
const countedRequests = 4

// answeredRequests have each field that is part of a request's identity.
var answeredRequests = []request{
	{
		id:   "plain",
		body: `{"kind": "half", "id": "plain", "shard_key": "a", "payload": {"items": [{"sku": "tea", "amount": 450}]}}`,
		part: `450`, other: `451`,
	},
	{
		id:   "tagged",
		body: `{"kind": "half", "id": "tagged", "tag": "created", "shard_key": "a", "payload": {}}`,
		part: `"created"`, other: `"other"`,
	},
	{
		id: "all-fields",
		body: `{"kind": "payment", "id": "all-fields", "shard_key": "größe", "payload": {"order" : "plain", "amount": 900},
			"selector_arg": {"broker": "broker-a", "id": 2}, "local_arg": {"currency": "EUR"}, "tag": "paid",
			"keys": ["k-1", "k-2"], "properties": {"b": "2", "a": "1"}}`,
		part: `"a": "1"`, other: `"a": "2"`,
	},
	{
		id: "rejected",
		body: `{"kind": "payment", "id": "rejected", "shard_key": "a", "payload": {"amount": -1},
			"selector_arg": 1, "local_arg": {"currency": "EUR"}}`,
		part: `"selector_arg": 1`, other: `"selector_arg": 2`,
	},
	{
		id:   "ordered",
		body: `{"kind": "ordered", "id": "ordered", "shard_key": "b", "payload": {}, "keys": ["k"]}`,
		part: `["k"]`, other: `["l"]`,
	},
	{
		id:   "by-outbox",
		body: `{"kind": "outbox", "id": "by-outbox", "shard_key": "b", "payload": {}}`,
		part: `"shard_key": "b"`, other: `"shard_key": "c"`,
	},
	{
		id:   "prepared",
		body: `{"kind": "external", "id": "prepared", "shard_key": "a", "payload": {}, "expires_after": "2h"}`,
		part: `2h`, other: `3h`, since: sinceExternal,
	},
}

// requests returns the answeredRequests that the release takes.
func (u *upgrade) requests() []request {
	return slices.DeleteFunc(slices.Clone(answeredRequests), func(r request) bool { return !u.release.has(r.since) })
}

// expect notes requests that have committed.
func (u *upgrade) expect(requests ...request) {
	for _, r := range requests {
		u.counted = append(u.counted, r)
		u.visible[r.id] = 1
	}
}

// leaveOrphanAndOversized leaves work that the next replica turns into a fence, and
// into a parked message.
func (u *upgrade) leaveOrphanAndOversized() {
	u.T.Helper()

	u.dieAt("half-sent", orphan)
	u.states["fence"] = "fence"

	// No release accepts a message that the shared broker refuses, so the body grows
	// afterwards. Its bytes are random, because bodies are compressed.
	oversized := countedRequest("outbox", "parked", "blocked", 1)
	u.dieAt("committed", oversized)
	u.Exec(`UPDATE txsvc.transactions
		SET body = (SELECT string_agg(sha512(int4send(i)), '') FROM generate_series(1, 70000) AS i) WHERE id = 'parked'`)
	u.expect(oversized)
	u.states["parked"] = "parked"
}

// storeRequests stores the rows that need no crash, and notes the answers to repeats.
func (u *upgrade) storeRequests(s *servicetest.Service) {
	u.T.Helper()

	for _, r := range u.requests() {
		answer(s, r.body)
		if r.id != "rejected" && r.id != "prepared" {
			u.awaitDelivered(s, r.id)
			u.visible[r.id] = 1
		}
		u.answers[r.id] = answer(s, r.body)
	}
	u.states["by-outbox"] = "delivered"
	u.states["rejected"] = "rolled back"
	if u.release.has(sinceExternal) {
		u.states["prepared"] = "prepared"
	}

	behind := countedRequest("ordered", "behind-parked", "blocked", 2)
	answer(s, behind.body)
	u.expect(behind)
	u.states[behind.id] = "pending"
}

// awaitDelivered does not check the answers against today's openapi.yaml.
func (u *upgrade) awaitDelivered(s *servicetest.Service, id string) {
	u.T.Helper()

	await.Success(u.T, servicetest.RecoverLimit, func() error {
		if _, page := s.Page("/v1/transactions/" + id); !strings.Contains(page, `"delivery":"delivered"`) {
			return fmt.Errorf("%s is not delivered: %s", id, page)
		}
		return nil
	})
}

// leaveUnfinished leaves the work of replicas that were killed. Each replica would
// finish the work of the one before, so the test locks those rows meanwhile.
func (u *upgrade) leaveUnfinished() {
	u.T.Helper()

	locks, err := u.DB.Begin(u.T.Context())
	if err != nil {
		u.T.Fatal(err)
	}
	defer func() { _ = locks.Rollback(u.T.Context()) }()
	lock := func(rows string) {
		if _, err := locks.Exec(u.T.Context(), `SELECT FROM `+rows+` FOR UPDATE`); err != nil {
			u.T.Fatal(err)
		}
	}

	if u.release.has(sincePublish) {
		u.leaveBatchInFlight()
		lock(u.release.batchLeases())
	}

	unended := []request{countedRequest("half", "tracked", "c", 1), countedRequest("ordered", "pending", "d", 1)}
	u.states["tracked"] = "pending"
	u.states["pending"] = "pending"
	if u.release.has(sinceTracking) {
		u.states["tracked"] = "tracked"
	}
	u.dieAt("committed", unended...)
	u.expect(unended...)

	if u.release.has(sinceRepair) {
		// The repair would wait for the lock of a tracked row.
		u.Exec(`CREATE FUNCTION skip_change() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
			CREATE TRIGGER keep_tracked BEFORE UPDATE ON txsvc.transactions
			FOR EACH ROW WHEN (OLD.id = 'tracked') EXECUTE FUNCTION skip_change()`)
		lock(`txsvc.producers`)
		lock(`txsvc.transactions WHERE id = 'pending'`)
		u.leaveOpenLoss()
	}

	// The statement of a killed replica would go on when it gets its lock.
	await.True(u.T, servicetest.RecoverLimit, "the sessions of the killed replicas have ended", func() bool {
		return u.Value(`SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
			WHERE datname = current_database() AND application_name = 'txsvc'`) == 0
	})
	if err := locks.Rollback(u.T.Context()); err != nil {
		u.T.Fatal(err)
	}
	u.Exec(`DROP FUNCTION IF EXISTS skip_change CASCADE`)
}

// leaveOpenLoss kills a replica during a repair. The shared broker must not lose
// anything, so the database gets the traces of a loss: a delivery that the broker
// lacks, and another incarnation. A consumer group has read beyond the queue's end.
func (u *upgrade) leaveOpenLoss() {
	u.T.Helper()

	// A replica that waited for further requests would send the message meanwhile.
	lost := countedRequest("outbox", "lost", "e", 1)
	u.dieAt("committed", lost)
	u.expect(lost)
	u.Exec(`UPDATE txsvc.transactions SET delivery = 'delivered', delivered_at = now(), lease_until = NULL WHERE id = 'lost';
		UPDATE txsvc.brokers SET run = 'before the loss'`)

	// The first resend kills a release that moves no groups.
	isRecorded := `missing = 1`
	if u.release.has(sinceRewinding) {
		err := u.MQ.Admin().SetConsumerOffset(u.T.Context(), broker, u.consumers(), u.Topic, u.queueOf("lost"), 100)
		if err != nil {
			u.T.Fatal(err)
		}
		isRecorded += ` AND cuts::text LIKE '%` + u.consumers() + `%'`
	}

	s := u.Start("TXSVC_DATABASE_URL="+u.logins.Service, "TXSVC_FAILPOINT=relay-answered")
	await.True(u.T, 2*time.Minute, "the release has recorded the loss", func() bool {
		return u.Value(`SELECT count(*) FROM txsvc.losses WHERE state = 'repairing' AND `+isRecorded) == 1 &&
			u.storedStates()["lost"] == "pending"
	})
	s.Kill()

	u.states["lost"] = "pending"
}

// consumers returns the name of a consumer group that is stopped.
func (u *upgrade) consumers() string { return "billing-" + u.Group }

func (u *upgrade) queueOf(id string) int {
	u.T.Helper()
	return u.Value(`SELECT queue_id FROM txsvc.transactions WHERE id = '` + id + `'`)
}

// dieAt starts a replica that is killed when all requests have reached the failpoint.
func (u *upgrade) dieAt(point string, requests ...request) {
	u.T.Helper()
	s := u.start(fmt.Sprintf("TXSVC_FAILPOINT=%s@%d", point, len(requests)))

	var posts sync.WaitGroup
	for _, r := range requests {
		posts.Go(func() {
			if got, err := post(s, r.body); err == nil {
				u.T.Errorf("%s: got %v, want no answer", r.id, got)
			}
		})
	}
	s.AwaitDeath()
	posts.Wait()
}

// awaitStates waits until the rows are in the states that the test has noted.
func (u *upgrade) awaitStates() {
	u.T.Helper()

	await.Success(u.T, 2*time.Minute, func() error {
		stored := u.storedStates()
		got := make(map[string]string)
		for id := range u.states {
			got[id] = stored[id]
		}

		if diff := cmp.Diff(u.states, got); diff != "" {
			return fmt.Errorf("states (-want +got):\n%s", diff)
		}
		return nil
	})
}

// selectStates needs only columns that each schema has.
const selectStates = `SELECT id, CASE
		WHEN abandoned THEN 'fence'
		WHEN state <> 'committed' THEN replace(state, '_', ' ')
		WHEN delivery = 'none' THEN 'cancelled'
		WHEN delivery <> 'pending' THEN delivery
		WHEN lease_until IS NULL THEN 'reservation'
		WHEN lease_until = 'infinity' THEN 'parked'
		ELSE 'pending' END
	FROM txsvc.transactions`

// storedStates returns the state of each row, by id.
func (u *upgrade) storedStates() map[string]string {
	u.T.Helper()

	var id, state string
	states := make(map[string]string)
	rows, _ := u.DB.Query(u.T.Context(), selectStates, pgx.QueryExecModeExec) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&id, &state}, func() error {
		states[id] = state
		return nil
	})
	if err != nil {
		u.T.Fatal(err)
	}

	return states
}

// answer returns the answer to a request, and fails the test if there is none.
func answer(s *servicetest.Service, body string) map[string]any {
	s.T.Helper()

	fields, err := post(s, body)
	if err != nil {
		s.T.Fatal(err)
	}

	return fields
}

// post repeats a request while its answer is 503, because a release runs with its
// own short timeouts. It returns the status, and all fields of the answer that do
// not differ in each request.
func post(s *servicetest.Service, body string) (fields map[string]any, err error) {
	unavailable := await.Poll(servicetest.RecoverLimit, func() error {
		fields, err = postOnce(s, body)
		if fields["status"] == float64(http.StatusServiceUnavailable) {
			return fmt.Errorf("got %v", fields)
		}
		return nil
	})
	if unavailable != nil {
		return nil, unavailable
	}

	return fields, err
}

func postOnce(s *servicetest.Service, body string) (map[string]any, error) {
	response, err := http.DefaultClient.Do(s.Request("/v1/transactions", body))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	fields := make(map[string]any)
	if err := json.NewDecoder(response.Body).Decode(&fields); err != nil {
		return nil, fmt.Errorf("reading an answer with the status %d: %w", response.StatusCode, err)
	}

	fields["status"] = float64(response.StatusCode)
	delete(fields, "request_id")

	return fields, nil
}
