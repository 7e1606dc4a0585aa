package e2e

import (
	"context"
	"fmt"

	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// transports are the values of TXSVC_ROCKETMQ_TRANSPORT. Both have to pass the
// same tests.
var transports = []string{"native", "library"}

// slowRequest returns a request whose local transaction waits for a lock on the shard
// key. The test holds this lock.
func slowRequest(id, shardKey string) string {
	return fmt.Sprintf(`{"kind": "slow", "id": %q, "shard_key": %q, "payload": {}}`, id, shardKey)
}

// countedKinds are kinds whose local transactions increment a counter for their
// shard key. Each holds the counter's lock until it commits, so the numbers
// show the order of the COMMITs. The kind "held" first waits for a lock that a
// test can hold.
const countedKinds = `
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

const countSQL = `INSERT INTO counters VALUES (@shard_key, 1) ` +
	`ON CONFLICT (key) DO UPDATE SET n = counters.n + 1 RETURNING n`

// withCountedKinds configures countedKinds and creates their tables.
func withCountedKinds(e *servicetest.Env) *servicetest.Env {
	e.T.Helper()
	if _, err := e.DB.Exec(context.Background(),
		`CREATE TABLE counters (key text PRIMARY KEY, n int NOT NULL); `+servicetest.CreateNumbers); err != nil {
		e.T.Fatal(err)
	}

	e.Config = e.WriteConfig(fmt.Sprintf(countedKinds, e.Topic, countSQL))
	return e
}

// countedRequest returns the body of a request for one of countedKinds.
func countedRequest(kind, id, key string) string {
	return fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "payload": {"id": %q}}`, kind, id, key, id)
}

// withPublishing configures a topic and no kinds.
func withPublishing(e *servicetest.Env, ordered bool) *servicetest.Env {
	e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s: {ordered: %t}}\n", e.Topic, ordered))
	return e
}
