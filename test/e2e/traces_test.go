package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/collector"
)

// TestTraces: a collector gets a span for each step of a transaction, including steps after the request. The message has the trace
// context, so that consumers can continue the trace.
func TestTraces(t *testing.T) {
	t.Parallel()
	e := newImpatientEnv(t)
	e.config = e.writeConfig(fmt.Sprintf(`
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, local: {handler: orders}}
  relayed: {topic: %[1]s, delivery: outbox, local: {sql: SELECT 1 AS one}}
  payment: {topic: %[1]s, local: {external: {expires_after: 1h}}}
`, e.topic))
	c := collector.Start(t)
	s := e.start("OTEL_EXPORTER_OTLP_ENDPOINT="+c.URL, "OTEL_BSP_SCHEDULE_DELAY=100").ready()
	s.mustPost("/v1/orders", order("o-1", "secret-key"), http.StatusCreated)
	s.mustPost("/v1/transactions", `{"kind": "relayed", "id": "r-1", "shard_key": "secret-key", "payload": {}}`, http.StatusCreated)
	s.mustPost("/v1/transactions", `{"kind": "payment", "id": "p-1", "shard_key": "secret-key", "payload": {}}`, http.StatusCreated)
	var of map[string]string // the trace context of each transaction
	await.Success(t, 10*time.Second, func() error {
		of = make(map[string]string)
		for id, messages := range e.visible() {
			of[id] = messages[0].Properties.Get("traceparent")
		}
		if of["o-1"] == "" || of["r-1"] == "" {
			return fmt.Errorf("got the trace contexts %v of the messages, want two", of)
		}
		return nil
	})
	e.awaitDelivered() // otherwise a late delivered mark could undo the change below
	// The row is like that of a process that died before the broker confirmed the message.
	if _, err := e.db.Exec(t.Context(), `UPDATE txsvc.transactions SET delivery = 'pending', lease_until = now() WHERE id = 'o-1'`); err != nil {
		t.Fatal(err)
	}
	for id, want := range map[string][]string{
		"o-1": {"end", "half message", "local transaction", "resolver", "route"}, "r-1": {"local transaction", "relay", "route"},
	} {
		await.Success(t, time.Minute, func() error {
			// This broker may also ask about a half message that has just ended. Then the check-back may deliver the row first.
			got := slices.Collect(maps.Keys(c.Below(of[id])))
			got = slices.DeleteFunc(got, func(name string) bool { return strings.HasPrefix(name, "check-back: ") })
			if i := slices.Index(got, "checkback"); i >= 0 {
				got[i] = "resolver"
			}
			slices.Sort(got)
			if got = slices.Compact(got); !slices.Equal(got, want) {
				return fmt.Errorf("%s: got the spans %q, want %q", id, got, want)
			}
			return nil
		})
	}
	await.Success(t, time.Minute, func() error {
		for _, span := range c.Spans() {
			if span.GetName() == "check-back: prepared" {
				return nil
			}
		}
		return fmt.Errorf("got %d spans and no check-back", len(c.Spans()))
	})
	for _, span := range c.Spans() {
		if text := strings.ReplaceAll(span.String(), e.topic, ""); strings.Contains(text, "secret") || strings.Contains(text, "tea") {
			t.Errorf("a span holds a key or a payload: %s", text)
		}
	}
}
