//go:build full || long

package promises

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestOrderedSelectorChanged: after the selector has changed, ordered messages
// are refused until an operator accepts the change. Messages without an order
// are not affected.
func TestOrderedSelectorChanged(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	configure := func(selector string) {
		e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  lined: {topic: %[1]s, ordered: true, selector: {type: %[2]s}, local: {sql: SELECT @id AS id}}
  boxed: {topic: %[1]s, ordered: true, delivery: outbox, selector: {type: %[2]s}, local: {sql: SELECT @id AS id}}
  free: {topic: %[1]s, local: {sql: SELECT @id AS id}}
`, e.Topic, selector))
	}

	post := func(s *servicetest.Service, kind string) (servicetest.Answer, error) {
		return s.Post("/v1/transactions", fmt.Sprintf(`{"kind": %q, "shard_key": "k", "payload": {}}`, kind))
	}

	configure("hash")
	s := e.Start().Ready()
	for _, kind := range []string{"lined", "boxed", "free"} {
		if a, err := post(s, kind); err != nil || a.HTTPStatus != http.StatusCreated {
			t.Fatalf("%s: got %d %s (%v)", kind, a.HTTPStatus, a.Raw, err)
		}
	}
	s.Stop()

	configure("consistent")
	s = e.Start().Ready()
	why := "the selector of ordered messages of topic " + e.Topic +
		" differs from the accepted selector, and would move keys: txsvc route accept " + e.Topic + " accepts it"
	e2e.AssertDegraded(s, t, "4 queues; "+why)

	for _, kind := range []string{"lined", "boxed"} {
		if a, err := post(s, kind); err != nil || a.HTTPStatus != http.StatusServiceUnavailable ||
			a.Detail != why+"; nothing was changed" {
			t.Errorf("%s: got %d %s (%v), want 503", kind, a.HTTPStatus, a.Raw, err)
		}
	}
	if a, err := post(s, "free"); err != nil || a.HTTPStatus != http.StatusCreated {
		t.Errorf("without an order: got %d %s (%v)", a.HTTPStatus, a.Raw, err)
	}

	cli := &routingFixture{Env: e}
	out := cli.command(t, "route", "accept", e.Topic, "--dry-run")
	if !strings.Contains(out, `before  {"type":"hash"}`) || !strings.Contains(out, `after   {"type":"consistent"}`) {
		t.Errorf("route accept --dry-run printed:\n%s", out)
	}

	began := time.Now()
	const accepted = "accepted as version 2; in use in 10s, ordered messages of the topic are refused until then"
	if out := cli.command(t, "route", "accept", e.Topic, "--pause", "10s"); !strings.Contains(out, accepted) {
		t.Errorf("route accept printed:\n%s", out)
	}

	await.Success(t, 40*time.Second, func() error {
		a, err := post(s, "lined")
		if err != nil || a.HTTPStatus != http.StatusCreated || !strings.Contains(a.Raw, `"selector":"consistent"`) {
			return fmt.Errorf("got %d %s (%v)", a.HTTPStatus, a.Raw, err)
		}
		return nil
	})
	if took := time.Since(began); took < 10*time.Second {
		t.Errorf("the other selector was used after %s, before the pause was over", took)
	}

	if out := cli.command(t, "route", "accept", e.Topic); !strings.Contains(out, "nothing changes") {
		t.Errorf("route accept, again, printed:\n%s", out)
	}
}
