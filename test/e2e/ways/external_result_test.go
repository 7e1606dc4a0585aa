package ways

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestExternalLateBody: a participant's answer and an operator's command can
// bring the body of the message.
func TestExternalLateBody(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)

	p := newParticipant(t)
	p.result = `{"note":"` + strings.Repeat("x", 5000) + `"}`
	p.decide("committed", "checked")

	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  payload: {topic: %[1]s, delivery: outbox, local: {external: {}}}
  result:
    topic: %[1]s
    delivery: outbox
    body: result
    local: {external: {check_url: %[2]s, secret: {env: TEST_SECRET}, check_after: 1s}}
`, e.Topic, p.URL))
	s := startExternal(e)
	s.MustPost("/v1/transactions", e2e.PrepareRequest("result", "checked", "k"), http.StatusCreated)

	env := []string{"TXSVC_URL=" + s.URL}
	for _, kind := range []string{"payload", "result"} {
		s.MustPost("/v1/transactions", e2e.PrepareRequest(kind, kind, "k"), http.StatusCreated)

		out, err := servicetest.Command(t, env, "tx", "commit", kind, "--reason", "gone", "--"+kind, "{")
		if want := "--" + kind + " is not valid JSON"; err == nil || !strings.Contains(out, want) {
			t.Errorf("got %s (%v), want %q", out, err, want)
		}

		const body = `{"n":1.50,"to":"<a&b>"}`
		if out, err := servicetest.Command(t, env, "tx", "commit", kind, "--reason", "gone", "--"+kind, body); err != nil {
			t.Fatalf("tx commit --%s: %s (%v)", kind, out, err)
		}
		if got := string(e.AwaitOneMessage(kind).Body); got != body {
			t.Errorf("tx commit --%s: got the body %s, want %s", kind, got, body)
		}
	}

	if got := string(e.AwaitOneMessage("checked").Body); got != p.result {
		t.Errorf("got the body %.100s, want the result of the participant's answer", got)
	}
}
