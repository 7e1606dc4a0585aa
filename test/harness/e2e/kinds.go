package e2e

import (
	"context"
	"fmt"
	"net/http"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// Transports are the values of TXSVC_ROCKETMQ_TRANSPORT. Both have to pass the
// same tests.
var Transports = []string{"native", "library"}

// SlowRequest returns a request whose local transaction waits for a lock on the shard
// key. The test holds this lock.
func SlowRequest(id, shardKey string) string {
	return fmt.Sprintf(`{"kind": "slow", "id": %q, "shard_key": %q, "payload": {}}`, id, shardKey)
}

// CountedKinds are kinds whose local transactions increment a counter for their
// shard key. Each holds the counter's lock until it commits, so the numbers
// show the order of the COMMITs. The kind "held" first waits for a lock that a
// test can hold.
const CountedKinds = `
kinds:
  half: {topic: %[1]s, ordered: true, local: {sql: "%[2]s"}}
  outbox: {topic: %[1]s, ordered: true, delivery: outbox, body: result, local: {sql: "%[2]s"}}
  fallback: {topic: %[1]s, ordered: true, fallback: outbox, local: {sql: "%[2]s"}}
  unordered: {topic: %[1]s, ordered: false, delivery: outbox, local: {sql: "%[2]s"}}
  held:
    topic: %[1]s
    ordered: true
    timeout: 20s
    local: {sql: "SELECT pg_advisory_xact_lock(hashtext(@shard_key)); %[2]s"}
`

// CountSQL is the local transaction of CountedKinds.
const CountSQL = `INSERT INTO counters VALUES (@shard_key, 1) ` +
	`ON CONFLICT (key) DO UPDATE SET n = counters.n + 1 RETURNING n`

// WithCountedKinds configures CountedKinds and creates their tables.
func WithCountedKinds(e *servicetest.Env) *servicetest.Env {
	e.T.Helper()
	if _, err := e.DB.Exec(context.Background(),
		`CREATE TABLE counters (key text PRIMARY KEY, n int NOT NULL); `+servicetest.CreateNumbers); err != nil {
		e.T.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(CountedKinds, e.Topic, CountSQL))
	return e
}

// CountedRequest returns the body of a request for one of CountedKinds.
func CountedRequest(kind, id, key string) string {
	return fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "payload": {"id": %q}}`, kind, id, key, id)
}

// WithPublishing configures a topic and no kinds.
func WithPublishing(e *servicetest.Env, ordered bool) *servicetest.Env {
	e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s: {ordered: %t}}\n", e.Topic, ordered))
	return e
}

// KindsOfEachWay has a kind for each way of a transaction's message.
const KindsOfEachWay = `kinds:
  half: {topic: %[1]s, ordered: false, local: {sql: select 1}}
  outbox: {topic: %[1]s, ordered: false, delivery: outbox, local: {sql: select 1}}
  external: {topic: %[1]s, ordered: false, local: {external: {expires_after: 1h}}}
  further:
    topic: %[1]s
    ordered: false
    local: {sql: select 1}
    messages: [{topic: %[1]s, shard_key: /payload/key, tag: /payload/tag, keys: [/payload/k], properties: {p: /payload/p}, body: /payload/body}]
topics: {%[1]s: {ordered: true}}
`

// PrepareRequest returns the body of a request for an external kind.
func PrepareRequest(kind, id, key string) string {
	return fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "payload": {"id": %q}}`, kind, id, key, id)
}

// PrepareAll prepares n transactions of an external kind, and returns their ids.
func PrepareAll(s *servicetest.Service, kind string, n int) (ids []string) {
	s.T.Helper()
	for i := range n {
		id := fmt.Sprint(kind, "-", i)
		a := s.MustPost("/v1/transactions", PrepareRequest(kind, id, fmt.Sprint(i)), http.StatusCreated)
		if a.State != "prepared" || a.Delivery != "none" {
			s.T.Fatalf("got %s, want it prepared", a.Raw)
		}
		ids = append(ids, id)
	}
	return ids
}
