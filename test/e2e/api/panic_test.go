//go:build full || long

package api

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

var misbehaving = servicetest.BuiltOnce("github.com/txsvc/txsvc/test/e2e/api/misbehaving")

// useMisbehavingBinary replaces the binary by one with handlers and a selector
// that panic on demand.
func useMisbehavingBinary(e *servicetest.Env) {
	e.T.Helper()
	var err error
	e.Binary, err = misbehaving()
	if err != nil {
		e.T.Fatal(err)
	}

	if _, err := e.DB.Exec(e.T.Context(), `CREATE TABLE notes (id text PRIMARY KEY, body text)`); err != nil {
		e.T.Fatal(err)
	}
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  note: {topic: %[1]s, local: {handler: panics}}
  routed: {topic: %[1]s, selector: {type: panics}, local: {sql: "insert into notes values (@id, @payload)"}}
`, e.Topic))
}

// TestPanics: if a user's code panics, its request is answered 500 and counted.
// No change, no row and no message is left, and the half message is ended.
// Other requests are served, and the id can be used again.
func TestPanics(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	useMisbehavingBinary(e)
	s := e.Start().Ready()

	post := func(kind, id, key, arg string, status int) servicetest.Answer {
		return s.MustPost("/v1/transactions",
			fmt.Sprintf(`{"kind": %q, "id": %q, "shard_key": %q, "local_arg": %q, "payload": 1}`, kind, id, key, arg),
			status)
	}

	halvesFrom := e2e.CountHalves(e)
	endsFrom := countEnds(e)
	panics := []struct{ kind, key, arg, in, text string }{
		{"note", "k", "plan", "handler", "in Plan"},
		{"note", "k", "run", "handler", "index out of range"},
		{"note", "k", "result", "handler", "in the result"},
		{"routed", "panics", "", "selector", "in Select"},
	}
	counted := make(map[string]float64)
	for i, p := range panics {
		a := post(p.kind, fmt.Sprint("tx-", i), p.key, p.arg, http.StatusInternalServerError)
		counted[p.in]++
		_, id, _ := strings.Cut(a.Raw, `"request_id":"`)
		id, _, _ = strings.Cut(id, `"`)
		if a.Code != "internal" || strings.Contains(a.Raw, p.text) || id == "" {
			t.Errorf("%+v: got %s, want an internal error that does not tell the panic", p, a.Raw)
		}

		await.Success(t, 10*time.Second, func() error { // log and metrics are written after the answer
			record := recordOf(s.Log.String(), id)
			count := s.Metric(fmt.Sprintf(`txsvc_panics_total{in=%q}`, p.in))
			if !strings.Contains(record, p.text) || !strings.Contains(record, "misbehaving/main.go") ||
				count != counted[p.in] {
				return fmt.Errorf("%+v: got %g panics counted, and the record %q; want %g, and the panic with its stack",
					p, count, record, counted[p.in])
			}
			return nil
		})

		if got, err := s.Get(fmt.Sprint("tx-", i)); err != nil || got.HTTPStatus != http.StatusNotFound {
			t.Errorf("%+v: got %s (%v), want no row", p, got.Raw, err)
		}
	}

	await.True(t, servicetest.ReadyTimeout, "the half messages in their queue", func() bool {
		return len(e2e.HalvesSince(e, halvesFrom)) >= 3
	})
	halves := e2e.HalvesSince(e, halvesFrom)
	if len(halves) != 3 { // the fourth panic, in the selector, comes before the half message
		t.Errorf("got %d half messages, want 3", len(halves))
	}

	await.Success(t, 20*time.Second, func() error { // the broker records ended half messages in batches, after a delay
		ended := endedSince(e, endsFrom)
		for _, half := range halves {
			if !ended[half.QueueOffset] {
				return fmt.Errorf("the half message of %s is not ended", half.Properties.Get("TX_ID"))
			}
		}
		return nil
	})

	var notes int
	if err := e.DB.QueryRow(t.Context(), `SELECT count(*) FROM notes`).Scan(&notes); err != nil || notes > 0 {
		t.Errorf("got %d notes (%v), want none", notes, err)
	}
	if visible := e.Visible(); len(visible) > 0 {
		t.Errorf("got %d visible messages, want none", len(visible))
	}

	for i, p := range panics {
		post(p.kind, fmt.Sprint("tx-", i), "k", "", http.StatusCreated)
	}
	await.Success(t, servicetest.RecoverLimit, func() error {
		if got := len(e.Visible()); got != len(panics) {
			return fmt.Errorf("%d messages are visible, want %d", got, len(panics))
		}
		return nil
	})
	s.Stop()
}

// recordOf returns the log record of a request.
func recordOf(log, requestID string) string {
	for line := range strings.Lines(log) {
		if strings.Contains(line, `"request_id":"`+requestID+`"`) {
			return line
		}
	}
	return ""
}

// opTopic is the topic in which the broker records the half messages that have ended.
const opTopic = "RMQ_SYS_TRANS_OP_HALF_TOPIC"

func countEnds(e *servicetest.Env) int64 {
	e.T.Helper()
	n, err := e.MQ.Reader().MaxOffset(e.T.Context(), "broker-a", opTopic, 0)
	if err != nil {
		e.T.Fatal(err)
	}
	return n
}

// endedSince returns the queue offsets of the half messages that have ended
// since an earlier call of countEnds returned offset.
func endedSince(e *servicetest.Env, offset int64) map[int64]bool {
	e.T.Helper()
	ended := make(map[int64]bool)
	e2e.PullAll(e, opTopic, offset, countEnds(e), func(m remoting.Message) {
		for text := range strings.SplitSeq(string(m.Body), ",") {
			var place int64
			if _, err := fmt.Sscan(text, &place); err == nil {
				ended[place] = true
			}
		}
	})
	return ended
}
