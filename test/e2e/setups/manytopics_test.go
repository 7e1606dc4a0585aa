package setups

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// withFewAndManyTopics runs a test on both sides of postgres.FewTopics, beyond which
// searches take another path. The test gets the idle topics as entries of a YAML map.
func withFewAndManyTopics(t *testing.T, test func(t *testing.T, e *servicetest.Env, idleTopics string)) {
	t.Helper()

	for name, count := range map[string]int{"few": 1, "many": postgres.FewTopics + 4} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := servicetest.NewEnv(t)

			var entries []string
			for i := range count {
				topic := fmt.Sprintf("%s-%d", e.Topic, i) // sorts after the test's own topic
				if err := e.MQ.Admin().CreateTopic(t.Context(), topic, 1); err != nil {
					t.Fatal(err)
				}
				entries = append(entries, fmt.Sprintf("%s: {ordered: %t}", topic, i%2 == 0))
			}

			test(t, e, strings.Join(entries, ", "))
		})
	}
}

// TestAddedTopic: after migrate up and a restart, a new topic works at once.
func TestAddedTopic(t *testing.T) {
	t.Parallel()
	withFewAndManyTopics(t, func(t *testing.T, e *servicetest.Env, idleTopics string) {
		e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s}\n", idleTopics))
		e.Start().Ready().Stop()

		e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s, %s: {}}\n", idleTopics, e.Topic))
		owner := []string{"TXSVC_DATABASE_URL=" + e.DB.Config().ConnString(), "TXSVC_CONFIG=" + e.Config}
		if out, err := servicetest.Command(t, owner, "migrate", "up"); err != nil {
			t.Fatalf("migrate up: %v\n%s", err, out)
		}
		early := e.Publish(`'k', 'before the restart'`)

		s := e.Start().Ready()
		e.AwaitOneMessage(early)
		if strings.Contains(s.Log.String(), "has lost topics") {
			t.Errorf("got a warning about lost topics:\n%s", s.Log)
		}
	})
}

// TestNothingLostAmongIdleTopics: a replica dies while it sends published messages.
// The next one finds its batch, the pending rows, and the scheduled message.
func TestNothingLostAmongIdleTopics(t *testing.T) {
	t.Parallel()
	withFewAndManyTopics(t, func(t *testing.T, e *servicetest.Env, idleTopics string) {
		e2e.WithCountedKinds(e)
		e.Config = e.WriteConfig(fmt.Sprintf("topics: {%s, %s: {ordered: true}}", idleTopics, e.Topic) +
			fmt.Sprintf(e2e.CountedKinds, e.Topic, e2e.CountSQL))

		s := e.Start("TXSVC_FAILPOINT=relay-answered").Ready()
		s.MustPost("/v1/transactions", e2e.CountedRequest("half", "half-1", "posted"), http.StatusCreated)
		e.Exec(fmt.Sprintf(`INSERT INTO numbers SELECT txsvc.publish('%[1]s', 'key-' || n %% 5, 'x'), n
			FROM generate_series(1, 50) AS n;
			INSERT INTO numbers SELECT txsvc.schedule('%[1]s', 'later', 'x', interval '1 second'), 1`, e.Topic))
		s.AwaitDeath()

		s = e.Start().Ready()
		s.MustPost("/v1/transactions", e2e.CountedRequest("outbox", "outbox-1", "key-1"), http.StatusCreated)

		e2e.AwaitNothingUnsent(e)
		e2e.AwaitMessages(e, 53)
	})
}
