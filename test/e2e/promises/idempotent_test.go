package promises

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

func TestIdempotentWhenRepeated(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	s := e.Start().Ready()

	const parallel = 50
	answers := make([]servicetest.Answer, parallel)
	var wg sync.WaitGroup
	for i := range parallel {
		wg.Go(func() { answers[i] = s.MustPost("/v1/orders", servicetest.Order("order-1", "k"), http.StatusCreated) })
	}
	wg.Wait()

	first := comparableFields(t, answers[0])
	for _, a := range answers[1:] {
		if diff := cmp.Diff(first, comparableFields(t, a)); diff != "" {
			t.Fatalf("answers differ (-first +other):\n%s", diff)
		}
	}

	later := s.MustPost("/v1/orders", servicetest.Order("order-1", "k"), http.StatusCreated)
	if diff := cmp.Diff(first, comparableFields(t, later)); diff != "" || !later.Replayed {
		t.Errorf("a later answer differs, or is not marked as replayed (%t):\n%s", later.Replayed, diff)
	}

	a := s.MustPost("/v1/orders", servicetest.Order("order-1", "other"), http.StatusUnprocessableEntity)
	if a.Code != "idempotency_mismatch" {
		t.Errorf("another request with the id: got code %s, want idempotency_mismatch", a.Code)
	}

	if got := e.CheckOrders(10 * time.Second); got != 1 {
		t.Errorf("got %d committed rows, want 1", got)
	}
}

// A replica that has not prepared a kind's SQL answers a repeat while the kind's
// table is locked. The lock outlasts the answers, and no timeout ends the wait.
func TestIdempotentBesideALockedTable(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Exec(`CREATE TABLE public.locked (id text)`)

	options := map[string]string{
		"half":    "delivery: half",
		"outbox":  "delivery: outbox",
		"ordered": "ordered: true",
		"batch":   "batch: true",
	}
	config := "kinds:\n"
	for kind, option := range options {
		config += fmt.Sprintf("  %s: {topic: %s, %s, local: {sql: 'INSERT INTO public.locked VALUES (@id)'}}\n",
			kind, e.Topic, option)
	}
	e.Config = e.WriteConfig(config)

	request := func(kind string) string {
		return fmt.Sprintf(`{"kind": %q, "id": %[1]q, "shard_key": "k", "payload": {}}`, kind)
	}

	replicas := e.Replicas(2)
	for kind := range options {
		replicas[0].MustPost("/v1/transactions", request(kind), http.StatusCreated)
	}

	lock, err := e.DB.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Rollback(t.Context()) //nolint:errcheck // only needed after a failure
	if _, err := lock.Exec(t.Context(), `LOCK TABLE public.locked`); err != nil {
		t.Fatal(err)
	}

	for kind := range options {
		var replayed atomic.Bool
		go func() {
			again, err := replicas[1].Post("/v1/transactions", request(kind))
			replayed.Store(err == nil && again.Replayed)
		}()
		await.True(t, 10*time.Second, "the replay of "+kind, replayed.Load)
	}

	if err := lock.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	replicas[1].Stop()

	if got := e.Value(`SELECT count(*) FROM public.locked`); got != len(options) {
		t.Errorf("got %d business rows, want %d", got, len(options))
	}
	if got := e.CheckExternal(10 * time.Second); got != len(options) {
		t.Errorf("got %d committed rows, want %d", got, len(options))
	}
}

// comparableFields returns the fields of an answer, except whether it was replayed.
func comparableFields(t *testing.T, a servicetest.Answer) map[string]any {
	t.Helper()
	var fields map[string]any
	if err := json.Unmarshal([]byte(a.Raw), &fields); err != nil {
		t.Fatal(err)
	}

	delete(fields, "replayed")
	return fields
}

// TestIdempotentAtTwoReplicas: the same request reaches two replicas at once, many
// times. There is always one transaction and one message.
func TestIdempotentAtTwoReplicas(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	replicas := []*servicetest.Service{e.Start().Ready(), e.Start().Ready()}

	const ids, each = 20, 6
	var wg sync.WaitGroup
	var mu sync.Mutex
	messages := make(map[string]map[string]bool)
	for i := range ids {
		for n := range each {
			wg.Go(func() {
				a := replicas[n%2].MustPost("/v1/orders", servicetest.Order(fmt.Sprint("order-", i), "k"),
					http.StatusCreated)

				mu.Lock()
				defer mu.Unlock()
				if messages[a.ID] == nil {
					messages[a.ID] = make(map[string]bool)
				}
				messages[a.ID][a.MessageID] = true
			})
		}
	}
	wg.Wait()

	for id, answered := range messages {
		if len(answered) != 1 {
			t.Errorf("%s was answered with %d different messages, want 1", id, len(answered))
		}
	}
	if got := e.CheckOrders(servicetest.RecoverLimit); got != ids {
		t.Errorf("%d transactions are committed, want %d", got, ids)
	}
}

// TestIdempotentForEqualJSON: bodies with the same JSON values count as the
// same request, however they are spelled and whichever comes first. Bodies with
// other values do not.
func TestIdempotentForEqualJSON(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e.Config = e.WriteConfig(fmt.Sprintf(`
kinds:
  order.create:
    path: /v1/orders
    topic: %[1]s
    tag: created
    local: {handler: orders}
  arguments:
    topic: %[1]s
    local: {sql: "SELECT @selector_arg IS NULL AS selector, @local_arg IS NULL AS local"}
`, e.Topic))
	s := e.Start().Ready()

	const first = `{"id": "o", "shard_key": "k", "payload": {"customer": "caf\u00e9", ` +
		`"currency": "EUR", "items": [{"sku": "tea", "quantity": 2, "amount_minor": 450}]}}`
	bodies := []string{
		first,
		`{"payload":{"items":[{"amount_minor":450,"quantity":2,"sku":"tea"}],` +
			`"customer":"café","currency":"\u0045UR"},"shard_key":"k","id":"o"}`,
		strings.Replace(first, `{"id"`,
			`{"selector_arg": null, "local_arg": null, "tag": null, "keys": null, "properties": null, "id"`, 1),
		strings.Replace(first, `{"id"`, `{"tag": "created", "keys": [], "properties": {}, "id"`, 1),
	}

	results := make(chan string, 2*len(bodies))
	var all sync.WaitGroup
	for range 2 { // send each body twice, all at once: one request is executed, the others are replays
		for _, body := range bodies {
			all.Go(func() {
				a, err := s.Post("/v1/orders", body)
				if err != nil || a.HTTPStatus != http.StatusCreated {
					t.Errorf("got %d %s (%v), want 201", a.HTTPStatus, a.Raw, err)
				}
				results <- fmt.Sprint(a.Replayed, a.MessageID)
			})
		}
	}
	all.Wait()
	close(results)

	answers := make(map[string]int)
	for result := range results {
		answers[result]++
	}
	if len(answers) != 2 {
		t.Errorf("got answers %v, want one that was executed, and its replays", answers)
	}

	other := strings.Replace(first, "450", "450.0", 1)
	if a := s.MustPost("/v1/orders", other, http.StatusUnprocessableEntity); a.Code != "idempotency_mismatch" {
		t.Errorf("got code %s, want idempotency_mismatch: numbers are compared by their text", a.Code)
	}

	// The local transaction gets SQL NULL both for a JSON null and for a
	// missing field.
	for _, args := range []string{``, `"selector_arg": null, "local_arg": null, `} {
		a := s.MustPost("/v1/transactions", `{"kind": "arguments", "id": "a", `+args+`"shard_key": "k", "payload": 1}`,
			http.StatusCreated)
		if string(a.Result) != `{"selector":true,"local":true}` || a.Replayed != (args != "") {
			t.Errorf("with %q: got %s, want both NULL", args, a.Raw)
		}
	}

	a := s.MustPost("/v1/transactions",
		`{"kind": "arguments", "selector_arg": null, "local_arg": null, "shard_key": "k", "payload": 1}`,
		http.StatusCreated)
	if string(a.Result) != `{"selector":true,"local":true}` {
		t.Errorf("got %s, want both NULL", a.Raw)
	}
}
