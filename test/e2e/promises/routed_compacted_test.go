//go:build full || long

package promises

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// TestCompactedTopic: a topic that keeps only the last message of each key
// accepts no messages without keys. Clients have to learn that before the
// message is accepted, in two cases: if their request does not wait for the
// broker, and for batches, which the broker accepts and then drops. Messages of
// transactions always have a key.
func TestCompactedTopic(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	stack := stacktest.Shared(t)
	e.Topic += "-compacted"
	await.Success(t, pickUpTimeout, func() error {
		out, err := stack.MQAdmin(t.Context(), "updateTopic", "-c", "DefaultCluster", "-t", e.Topic,
			"-r", "4", "-w", "4", "-a", "+cleanup.policy=COMPACTION")
		if err == nil && !strings.Contains(out, "success") { // mqadmin exits with 0 even if a broker did not answer
			err = errors.New(out)
		}
		return err
	})

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  half: {topic: %[1]s, local: {sql: SELECT @id AS id}}
  boxed: {topic: %[1]s, delivery: outbox, local: {sql: SELECT @id AS id}}
`, e.Topic))
	s := e.Start().Ready()

	refused := func(fields, pointer string) error {
		r, err := e2e.SendMessage(e, s, "k", fields)
		if err != nil {
			return err
		}
		if r.HTTPStatus != http.StatusBadRequest || r.Code != "invalid_request" ||
			!strings.Contains(r.Raw, `"pointer":"`+pointer+`","message":"at least one key is required`) {
			return fmt.Errorf("%s: got %d %s, want 400 at %s", fields, r.HTTPStatus, r.Raw, pointer)
		}
		return nil
	}

	for _, mode := range []string{"async", "oneway", "sync"} {
		// If the broker is too busy to return its settings, the service cannot
		// refuse the message.
		await.Success(t, pickUpTimeout, func() error {
			return refused(`"mode": "`+mode+`", "body": 1`, "/keys")
		})
		await.Success(t, pickUpTimeout, func() error {
			return refused(`"mode": "`+mode+`", "batch": [{"body": 1, "keys": ["a"]}, {"body": 2}]`, "/batch/1/keys")
		})
	}

	e2e.MustSendMessage(e, s, "k", `"mode": "async", "body": 1, "keys": ["a"]`, http.StatusAccepted)
	e2e.MustSendMessage(e, s, "k", `"batch": [{"body": 1, "keys": ["b"]}, {"body": 2, "keys": ["c"]}]`, http.StatusCreated)
	for _, kind := range []string{"half", "boxed"} {
		s.MustPost("/v1/transactions", fmt.Sprintf(`{"kind": %q, "id": %[1]q, "shard_key": "k", "payload": {}}`, kind),
			http.StatusCreated)
		s.AwaitDelivery(kind)
	}

	s.Stop() // the service first sends the messages that wait in memory
	await.Success(t, pickUpTimeout, func() error {
		found, err := e.ReadTopic()
		if err != nil {
			return err
		}
		if len(found["half"]) != 1 || len(found["boxed"]) != 1 || len(found[""]) != 3 {
			return fmt.Errorf("visible are %d, %d and %d messages, want 1, 1 and 3",
				len(found["half"]), len(found["boxed"]), len(found[""]))
		}
		return nil
	})
}
