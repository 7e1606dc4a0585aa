package ways

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestRoutedWithoutTransaction: messages without a transaction go to the
// same queue as transactions with the same key, in every mode, and the answers
// name this queue.
func TestRoutedWithoutTransaction(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	ways := []struct {
		name, fields string
		status       int
	}{
		{"sync", `"body": {"n": 1}`, 201},
		{"Base64", `"body_base64": "AP8="`, 201},
		{"batch", `"batch": [{"body": 1}, {"body": 2}, {"body_base64": "AA=="}]`, 201},
		{"level", `"body": 1, "delay_level": 1`, 201},
		{"time", `"body": 1, "deliver_at": "` + time.Now().Add(2*time.Second).Format(time.RFC3339Nano) + `"`, 201},
		{"past", `"body": 1, "deliver_at": "2001-01-01T00:00:00Z"`, 201},
		{"async", `"body": 1, "mode": "async"`, 202},
		{"async batch", `"batch": [{"body": 1}, {"body": 2}], "mode": "async"`, 202},
		{"async level", `"body": 1, "mode": "async", "delay_level": 1`, 202},
		{"one-way", `"body": 1, "mode": "oneway"`, 202},
		{"one-way batch", `"batch": [{"body": 1}, {"body": 2}], "mode": "oneway"`, 202},
	}

	want := make(map[string]servicetest.Queue) // by message id
	for i := range 8 {
		key := fmt.Sprintf("Kunde %d 東京", i)
		transaction := s.MustPost("/v1/orders", servicetest.Order("", key), http.StatusCreated)
		want[transaction.MessageID] = transaction.Queue
		for _, way := range ways {
			r := e2e.MustSendMessage(e, s, key, way.fields, way.status)
			if r.Queue != transaction.Queue {
				t.Errorf("key %q, %s: got queue %v, that of transactions is %v",
					key, way.name, r.Queue, transaction.Queue)
			}
			if stored := r.Status == "SEND_OK"; stored != (way.status == http.StatusCreated) {
				t.Errorf("%s: got %s", way.name, r.Raw)
			}
			for _, id := range r.MessageIDs {
				want[id] = r.Queue
			}
		}
	}

	found := e2e.AwaitMessages(e, len(want))
	used := make(map[int32]bool)
	for id, q := range want {
		if got := found[id]; len(got) != 1 || int(got[0].QueueID) != q.ID {
			t.Errorf("message %s is visible %d times, want once in queue %d", id, len(got), q.ID)
		} else {
			used[got[0].QueueID] = true
		}
	}
	if len(used) < 2 {
		t.Errorf("all keys went to %v: this shows nothing", used)
	}
	s.Stop()
}

// TestMessageRefused: the answer names the mistake, and nothing is sent.
func TestMessageRefused(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	for name, tc := range map[string]struct {
		fields, code, detail string
		status               int
	}{
		"unknown field": {`"payload": 1`, "invalid_request", "/payload", 400},
		"no body":       {`"tag": "t"`, "invalid_request", "/body", 400},
		"empty body":    {`"body_base64": ""`, "invalid_request", "/body_base64", 400},
		"two bodies":    {`"body": 1, "body_base64": "AA=="`, "invalid_request", "/body_base64", 400},
		"two delays": {
			`"body": 1, "delay_level": 1, "deliver_at": "2030-01-01T00:00:00Z"`,
			"invalid_request",
			"/deliver_at",
			400,
		},
		"far ahead": {`"body": 1, "deliver_at": "2999-01-01T00:00:00Z"`, "invalid_request", "3 days", 400},
		"reserved":  {`"body": 1, "properties": {"DELAY": "1"}`, "invalid_request", "/properties/DELAY", 400},
		"priority": {
			`"body": 1, "properties": {"_SYS_MSG_PRIORITY_": "7"}`,
			"invalid_request",
			"/properties/_SYS_MSG_PRIORITY_",
			400,
		},
		"transient": {
			`"batch": [{"body": 1, "properties": {"__RMQ.TRANSIENT.x": "1"}}]`,
			"invalid_request",
			"/batch/0/properties/__RMQ.TRANSIENT.x",
			400,
		},
		"empty property": {
			`"batch": [{"body": 1}, {"body": 1, "properties": {"p": ""}}]`,
			"invalid_request",
			"/batch/1/properties/p",
			400,
		},
		"separator": {
			`"batch": [{"body": 1, "properties": {"p": "a\u0001b"}}]`,
			"invalid_request",
			"/batch/0/properties/p",
			400,
		},
		"long property": {
			`"body": 1, "properties": {"p": "` + strings.Repeat("x", 31<<10) + `"}`,
			"invalid_request",
			"/properties",
			400,
		},
		"4 MiB": {
			`"body": "` + strings.Repeat("x", 4<<20) + `"`,
			"payload_too_large",
			"the broker accepts 4194304",
			413,
		},
		"large batch": {
			`"batch": [{"body": "` + strings.Repeat("x", 2<<20) + `"}, {"body": "` + strings.Repeat("x", 2<<20) + `"}]`,
			"payload_too_large",
			"the first 1 would fit",
			413,
		},
		"topic twice": {`"topic": "no-such-topic", "body": 1`, "invalid_request", "given more than once", 400},
	} {
		for _, mode := range []string{"sync", "async", "oneway"} {
			r := e2e.MustSendMessage(e, s, "k", `"mode": "`+mode+`", `+tc.fields, tc.status)
			if r.Code != tc.code || !strings.Contains(r.Raw, tc.detail) {
				t.Errorf("%s, %s: got %s, want %s that says %s", name, mode, r.Raw, tc.code, tc.detail)
			}
		}
	}

	for _, topic := range []string{"no-such-topic", "%RETRY%g", "SCHEDULE_TOPIC_XXXX"} {
		a := s.MustPost("/v1/messages", `{"topic": "`+topic+`", "shard_key": "k", "body": 1}`, http.StatusBadRequest)
		if !strings.Contains(a.Detail, "/topic: is not one of the configuration's topics: "+e.Topic) {
			t.Errorf("topic %s: got %s", topic, a.Detail)
		}
	}

	delayed := strings.Replace(servicetest.Order("", "k"), "{", `{"delay_level": 1, `, 1)
	a := s.MustPost("/v1/orders", delayed, http.StatusBadRequest)
	if !strings.Contains(a.Detail, "/delay_level: is not possible here") {
		t.Errorf("a delayed transaction: got %s", a.Detail)
	}

	e2e.MustSendMessage(e, s, "k", `"body": "the only one"`, http.StatusCreated)
	e2e.AwaitMessages(e, 1)
}

// A repeated request sends another message, because messages without a
// transaction have no id that makes them idempotent.
func TestRepeatedMessage(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	first := e2e.MustSendMessage(e, s, "k", `"body": 1, "keys": ["id-1"]`, http.StatusCreated)
	second := e2e.MustSendMessage(e, s, "k", `"body": 1, "keys": ["id-1"]`, http.StatusCreated)
	if first.MessageIDs[0] == second.MessageIDs[0] {
		t.Errorf("both have the id %s", first.MessageIDs[0])
	}
	e2e.AwaitMessages(e, 2)
}

// TestStopSendsWhatWaits: after SIGTERM, the service still sends all messages
// of mode async that it has accepted.
func TestStopSendsWhatWaits(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	const batches, each = 20, 50
	batch := `"mode": "async", "batch": [` + strings.Repeat(`{"body": 1},`, each-1) + `{"body": 1}]`
	var wg sync.WaitGroup
	for i := range batches {
		wg.Go(func() {
			if r, err := e2e.SendMessage(e, s, fmt.Sprint(i), batch); err != nil || r.HTTPStatus != http.StatusAccepted {
				t.Errorf("got %d %s (%v)", r.HTTPStatus, r.Raw, err)
			}
		})
	}
	wg.Wait()

	s.Signal(syscall.SIGTERM)
	e2e.AwaitExit(s)
	for id, copies := range e2e.AwaitMessages(e, batches*each) {
		if len(copies) != 1 {
			t.Errorf("message %s is visible %d times", id, len(copies))
		}
	}
}

// A message without a transaction has the same properties as one with, except
// those of the transaction.
func TestMessageLooksLikeOne(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	const trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	const body = "{\"b\" : 1.50,\t\"a\":\"\\u00fc ü\"}"
	message := fmt.Sprintf(`{"topic": %q, "shard_key": "Kunde Ü", "selector_arg": {"secret": 1}, "tag": "t", `+
		`"keys": ["k1", "Schlüssel"], "properties": {"p": "v"}, "body": %s}`, e.Topic, body)
	request, err := http.NewRequestWithContext(context.Background(), http.MethodPost, s.URL+"/v1/messages",
		bytes.NewBufferString(message))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Traceparent", trace)

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	if a, err := servicetest.ReadAnswer(response); err != nil || a.HTTPStatus != http.StatusCreated {
		t.Fatalf("got %d %s (%v)", a.HTTPStatus, a.Raw, err)
	}

	for id, copies := range e2e.AwaitMessages(e, 1) {
		p := copies[0].Properties
		for name, want := range map[string]string{
			"TAGS":             "t",
			"KEYS":             "k1 Schlüssel",
			"SHARDING_KEY":     "Kunde Ü",
			"traceparent":      trace,
			"p":                "v",
			"UNIQ_KEY":         id,
			"TX_ID":            "",
			"TX_KIND":          "",
			"DELAY":            "",
			"TIMER_DELIVER_MS": "",
		} {
			if got := p.Get(name); got != want {
				t.Errorf("property %s: got %q, want %q", name, got, want)
			}
		}
		if string(copies[0].Body) != body || strings.Contains(p.Encode(), "secret") {
			t.Errorf("got body %s, properties %q", copies[0].Body, p)
		}
	}

	if got := s.Metric(fmt.Sprintf(`txsvc_messages_total{mode="sync",status="SEND_OK",topic=%q}`, e.Topic)); got != 1 {
		t.Errorf("txsvc_messages_total: got %v, want 1", got)
	}
}
