package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestActivity: each replica reports the counts of all replicas and all ways
// in, including those of a replica that has stopped.
func TestActivity(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Exec(`CREATE TABLE shares (n int CHECK (n > 0))`)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  half: {topic: %[1]s, local: {sql: "INSERT INTO shares VALUES (6 / (@payload->>'n')::int)"}}
  ordered: {topic: %[1]s, ordered: true, local: {sql: SELECT 1}}
  outbox: {topic: %[1]s, delivery: outbox, local: {sql: SELECT 1}}
  further: {topic: %[1]s, local: {sql: "SELECT txsvc.publish('%[1]s', 'k', 'further')"}}
  external: {topic: %[1]s, local: {external: {expires_after: 1h}}}
  unrouted: {topic: %[1]s-missing, local: {sql: SELECT 1}}
`, e.Topic))

	a := e.Start()
	b := e.Start()
	e.AwaitTopic()

	post := func(s *servicetest.Service, kind, id string, n, status int) {
		t.Helper()
		s.MustPost("/v1/transactions", fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": "k", "payload": {"n": %d}}`,
			kind, id, n), status)
	}

	for _, kind := range []string{"half", "ordered", "outbox", "further", "external"} {
		post(a, kind, kind, 1, http.StatusCreated)
	}
	post(b, "half", "half", 1, http.StatusCreated) // a replay
	post(b, "external", "dropped", 1, http.StatusCreated)
	b.MustPost("/v1/transactions/external/commit", "{}", http.StatusOK)
	b.MustPost("/v1/transactions/dropped/rollback", "{}", http.StatusOK)
	e.Publish(`'k', 'from SQL'`)

	for _, s := range []*servicetest.Service{a, b} {
		post(s, "half", "negative", -1, http.StatusUnprocessableEntity) // the second one is a replay
		post(s, "unrouted", "nowhere", 1, http.StatusServiceUnavailable)
		s.MustPost("/v1/messages", `{"topic": "`+e.Topic+`", "shard_key": "k", "body": {}}`, http.StatusCreated)
	}

	post(a, "half", "zero", 0, http.StatusUnprocessableEntity)
	a.MustPost("/v1/transactions", `{`, http.StatusBadRequest)
	a.MustPost("/v1/routes/preview", `{`, http.StatusBadRequest) // it only reads
	a.Stop()

	type counts struct {
		Committed, Visible, Sent int
		Refused, Failed          map[string]int
	}
	want := counts{
		Committed: 6,
		Visible:   7,
		Sent:      2,
		Refused:   map[string]int{"rejected": 1, "rejected_for_now": 1, "rolled_back": 1, "invalid_request": 1},
		Failed:    map[string]int{"broker_unavailable": 2},
	}

	for _, span := range []string{"hour", "day"} {
		await.Success(t, servicetest.RecoverLimit, func() error {
			response, err := http.Get(b.URL + "/v1/activity?span=" + span)
			if err != nil {
				return err
			}
			answer, err := servicetest.ReadAnswer(response)
			if err != nil {
				return err
			}

			var got struct{ Total counts }
			if err := json.Unmarshal([]byte(answer.Raw), &got); err != nil {
				return err
			}
			if diff := cmp.Diff(want, got.Total); diff != "" {
				return fmt.Errorf("the last %s (-want +got):\n%s", span, diff)
			}
			return nil
		})
	}
}
