//go:build full || long

package promises

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// staticRefused: a static topic numbers its queues over all brokers, so half of
// the pairs of broker and queue do not exist. The service refuses such a topic
// for every sort of kind. It gives the reason at its start, in /readyz and in
// check-config.
func (r *routingFixture) staticRefused(t *testing.T) {
	out, err := r.stack.MQAdmin(t.Context(), "updateStaticTopic", "-t", "fixed", "-qn", "4", "-b", "broker-a,broker-b")
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	const why = "topic fixed is a static topic"
	alone := *r.Env
	alone.T = t
	alone.Group = r.Group + "-fixed"
	alone.Config = alone.WriteConfig(`
kinds:
  hash: {topic: fixed, local: {sql: SELECT 1}}
  ordered: {topic: fixed, ordered: true, local: {sql: SELECT 1}}
  outbox: {topic: fixed, delivery: outbox, local: {sql: SELECT 1}}
  fallback: {topic: fixed, fallback: outbox, selector: {type: java_hash}, local: {sql: SELECT 1}}
`)
	s := alone.Start()

	for _, kind := range []string{"hash", "ordered", "outbox", "fallback"} {
		if a := sendRouted(s, kind, "customer-1"); a.HTTPStatus != http.StatusServiceUnavailable ||
			!strings.Contains(a.Detail, why) {
			t.Errorf("%s: got %d %s, want 503: %s", kind, a.HTTPStatus, a.Raw, why)
		}
	}

	response, err := http.Get(s.URL + "/readyz")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || response.StatusCode != http.StatusServiceUnavailable ||
		!strings.Contains(string(body), why) {
		t.Errorf("/readyz: got %d %s, %v, want 503: %s", response.StatusCode, body, err, why)
	}

	await.True(t, servicetest.ReadyTimeout, "reason in the log", func() bool {
		return strings.Contains(s.Log.String(), why)
	})
	if out, err := servicetest.Command(t, []string{"TXSVC_NAMESERVERS=" + strings.Join(r.Nameservers, ",")},
		"check-config", "--topics", alone.Config); err == nil || !strings.Contains(out, why) {
		t.Errorf("check-config --topics: got %v, %s, want it refused: %s", err, out, why)
	}
}
