package api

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
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestTraces: a collector gets a span for each step of a transaction, including
// steps after the request. The message has the trace context, so that consumers
// can continue the trace.
func TestTraces(t *testing.T) {
	t.Parallel()
	e := servicetest.NewImpatientEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  order.create: {path: /v1/orders, topic: %[1]s, local: {handler: orders}}
  relayed: {topic: %[1]s, delivery: outbox, local: {sql: SELECT 1 AS one}}
  payment: {topic: %[1]s, local: {external: {expires_after: 1h}}}
`, e.Topic))

	c := collector.Start(t)
	s := e.Start("OTEL_EXPORTER_OTLP_ENDPOINT="+c.URL, "OTEL_BSP_SCHEDULE_DELAY=100").Ready()

	s.MustPost("/v1/orders", servicetest.Order("o-1", "secret-key"), http.StatusCreated)
	s.MustPost("/v1/transactions", `{"kind": "relayed", "id": "r-1", "shard_key": "secret-key", "payload": {}}`,
		http.StatusCreated)
	s.MustPost("/v1/transactions", `{"kind": "payment", "id": "p-1", "shard_key": "secret-key", "payload": {}}`,
		http.StatusCreated)

	var contexts map[string]string // the trace context of each transaction
	await.Success(t, 10*time.Second, func() error {
		contexts = make(map[string]string)
		for id, messages := range e.Visible() {
			contexts[id] = messages[0].Properties.Get("traceparent")
		}
		if contexts["o-1"] == "" || contexts["r-1"] == "" {
			return fmt.Errorf("got the trace contexts %v of the messages, want two", contexts)
		}
		return nil
	})

	e.AwaitDelivered() // otherwise a late delivered mark could undo the change below
	// The row is like that of a process that died before the broker confirmed
	// the message.
	const undeliver = `UPDATE txsvc.transactions SET delivery = 'pending', delivered_at = NULL, lease_until = now()
		WHERE id = 'o-1'`
	if _, err := e.DB.Exec(t.Context(), undeliver); err != nil {
		t.Fatal(err)
	}

	for id, want := range map[string][]string{
		"o-1": {"end", "half message", "local transaction", "resolver", "route"},
		"r-1": {"local transaction", "relay", "route"},
	} {
		await.Success(t, time.Minute, func() error {
			// This broker may also ask about a half message that has just
			// ended. Then the check-back may deliver the row first.
			got := slices.Collect(maps.Keys(c.Children(contexts[id])))
			got = slices.DeleteFunc(got, func(name string) bool { return strings.HasPrefix(name, "check-back: ") })
			if i := slices.Index(got, "checkback"); i >= 0 {
				got[i] = "resolver"
			}
			slices.Sort(got)
			got = slices.Compact(got)

			if !slices.Equal(got, want) {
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
		if text := strings.ReplaceAll(span.String(), e.Topic, ""); strings.Contains(text, "secret") ||
			strings.Contains(text, "tea") {
			t.Errorf("a span holds a key or a payload: %s", text)
		}
	}
}

// TestTracestate: the client's tracestate reaches the spans and the messages of
// each way in, and is no part of the request's identity. Variables of
// OpenTelemetry that the service does not support do not keep it from starting.
func TestTracestate(t *testing.T) {
	t.Parallel()
	const (
		parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
		state  = "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE"
	)
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`
topics: {%[1]s: {}}
kinds:
  half: {topic: %[1]s, local: {sql: SELECT 1}, messages: [{topic: %[1]s}]}
  relayed: {topic: %[1]s, delivery: outbox, local: {sql: SELECT 1}}
  ordered: {topic: %[1]s, ordered: true, local: {sql: SELECT 1}}
`, e.Topic))

	c := collector.Start(t)
	s := e.Start("OTEL_EXPORTER_OTLP_ENDPOINT="+c.URL, "OTEL_BSP_SCHEDULE_DELAY=100",
		"OTEL_TRACES_EXPORTER=otlp,console").Ready()
	s.AwaitLog("OTEL_TRACES_EXPORTER", 1)

	post := func(path, body string, want int, states ...string) {
		t.Helper()
		request, err := http.NewRequest(http.MethodPost, s.URL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		request.Header = http.Header{
			"Content-Type": {"application/json"},
			"Traceparent":  {parent},
			"Tracestate":   states,
		}

		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != want {
			t.Fatalf("%s: got %d, want %d", body, response.StatusCode, want)
		}
	}

	transaction := func(kind string) string {
		return fmt.Sprintf(`{"kind": %[1]q, "id": %[1]q, "shard_key": "k", "payload": {}}`, kind)
	}

	post("/v1/transactions", transaction("relayed"), http.StatusCreated, state)
	post("/v1/transactions", transaction("ordered"), http.StatusCreated, strings.Split(state, ",")...)
	post("/v1/transactions", transaction("half"), http.StatusCreated, state)
	post("/v1/messages", fmt.Sprintf(`{"topic": %q, "shard_key": "k", "body": 1}`, e.Topic), http.StatusCreated, state)
	post("/v1/transactions", transaction("relayed"), http.StatusCreated, "another=state")

	await.Success(t, servicetest.RecoverLimit, func() error {
		var got []string
		for _, copies := range e.Visible() {
			for _, m := range copies {
				got = append(got, m.Properties.Get("tracestate"))
			}
		}
		if want := slices.Repeat([]string{state}, 5); !slices.Equal(got, want) {
			return fmt.Errorf("got the tracestates %q of the messages, want %q", got, want)
		}
		return nil
	})

	await.Success(t, servicetest.RecoverLimit, func() error {
		got := make(map[string]bool)
		for _, span := range c.Spans() {
			got[span.GetName()] = got[span.GetName()] || span.GetTraceState() == state
		}
		hasRequests := got["POST /v1/transactions"] && got["POST /v1/messages"]
		if !hasRequests || !got["half message"] || !got["relay"] {
			return fmt.Errorf("got these spans with the tracestate: %v", got)
		}
		return nil
	})
}
