//go:build full || long

package promises

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/patient"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// refusedKinds sends on each way in that commits while the broker refuses.
const refusedKinds = `topics: {%[1]s: {ordered: true}}
kinds:
  outbox: {topic: %[1]s, ordered: false, delivery: outbox, local: {sql: select 1}}
  ordered: {topic: %[1]s, ordered: true, delivery: outbox, local: {sql: select 1}}
  fallback: {topic: %[1]s, ordered: true, fallback: outbox, local: {sql: select 1}}
  further: {topic: %[1]s, ordered: false, delivery: outbox, local: {sql: select 1}, messages: [{topic: %[1]s}]}
`

// TestCatchesUpAfterRefusals: while a broker refuses a topic, /readyz says so and
// nothing is parked. Afterwards, the waiting messages follow without a long pause.
func TestCatchesUpAfterRefusals(t *testing.T) {
	t.Parallel()
	stack := stacktest.Guarded(t, devstack.Options{}, map[string][]stacktest.Right{
		"service": stacktest.SmallestRights("*"),
	})
	admin := func(args ...string) { stacktest.Administer(t, stack, args...) }

	e := &servicetest.Env{
		T:           t,
		DatabaseURL: stacktest.NewMigrated(t),
		Nameservers: stack.Nameservers(),
		Group:       "refused",
		Topic:       "refused",
		Transport:   "native",
		Timing:      patient.Timing(),
	}
	e.Connect(remoting.Config{AccessKey: stacktest.Administrator, SecretKey: stacktest.Secret})
	e.Config = e.WriteConfig(fmt.Sprintf(refusedKinds, e.Topic))
	e.Timing.FirstBackoff = time.Minute // the first pause is as long as after a long refusal

	// A broker without the permission to write refuses only such topics.
	admin("updateTopic", "-t", e.Topic, "-o", "true", "-r", "4", "-w", "4")
	s := e.Start("TXSVC_ROCKETMQ_ACCESS_KEY=service", "TXSVC_ROCKETMQ_SECRET_KEY="+stacktest.Secret).Ready()
	e.AwaitTopic()

	admin("updateBrokerConfig", "-k", "brokerPermission", "-v", "4")
	commitWhileRefused(e, s, "permission", "sending message is forbidden")
	admin("updateBrokerConfig", "-k", "brokerPermission", "-v", "6")
	awaitCatchUp(e, s)

	admin("updateAcl", "-s", "User:service", "-r", "Topic:*", "-a", "Sub,Get", "-d", "Allow")
	commitWhileRefused(e, s, "right", "has no permission")
	admin("updateAcl", "-s", "User:service", "-r", "Topic:*", "-a", "Pub,Sub,Get", "-d", "Allow")
	awaitCatchUp(e, s)

	const messagesPerRefusal = 7
	for id, copies := range e2e.AwaitMessages(e, 2*messagesPerRefusal) {
		if len(copies) != 1 {
			t.Errorf("%s: got %d copies, want 1", id, len(copies))
		}
	}
}

// commitWhileRefused commits a message on each way in, and waits until /readyz has the
// broker's answer.
func commitWhileRefused(e *servicetest.Env, s *servicetest.Service, round, answer string) {
	s.T.Helper()
	e.Exec(fmt.Sprintf(`SELECT txsvc.publish('%[1]s', 'published', 'x'), txsvc.schedule('%[1]s', 'scheduled', 'x', now())`,
		e.Topic))
	for _, kind := range []string{"outbox", "ordered", "fallback", "further"} {
		s.MustPost("/v1/transactions", e2e.CountedRequest(kind, round+"-"+kind, kind), http.StatusCreated)
	}

	await.Success(s.T, time.Minute, func() error {
		_, page := s.Page("/readyz")
		_, check, _ := strings.Cut(page, `"name":"refused:`+e.Topic+`","ok":false`)
		if check, _, _ = strings.Cut(check, "}"); !strings.Contains(check, answer) {
			return fmt.Errorf("/readyz: got %s, want the topic refused with %q", page, answer)
		}
		return nil
	})
}

func awaitCatchUp(e *servicetest.Env, s *servicetest.Service) {
	s.T.Helper()
	began := time.Now()
	await.True(s.T, 20*time.Second, "all messages are sent", func() bool {
		return e.Value(`SELECT count(*) FROM txsvc.unsent`) == 0
	})
	s.T.Logf("the messages followed after %s", time.Since(began).Round(100*time.Millisecond))

	e2e.AwaitReadiness(s, http.StatusOK, `"status":"ready"`)
}
