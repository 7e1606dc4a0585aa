package http_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/txsvc/txsvc/internal/auth/access"
	httpapi "github.com/txsvc/txsvc/internal/http"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/cursor"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// transactions is a fake flow.Service. Each test sets the functions that it needs.
type transactions struct {
	submit func(context.Context, txn.Request) (*txn.Transaction, error)
	get    func(context.Context, string) (*txn.Transaction, error)

	redeliver func(id string) (*txn.Transaction, error)
	payload   func(id string) ([]byte, error) // nil: no payload is kept
	decide    func(who txn.Author, wait bool, d txn.DecisionRequest) txn.DecisionAnswer
}

func (f *transactions) Decide(
	_ context.Context, who txn.Author, wait bool, asked ...txn.DecisionRequest,
) (answers []txn.DecisionAnswer) {
	for _, d := range asked {
		answers = append(answers, f.decide(who, wait, d))
	}
	return answers
}

func (f *transactions) Payload(_ context.Context, id string) ([]byte, error) {
	if f.payload == nil {
		return nil, nil
	}
	return f.payload(id)
}

func (f *transactions) Submit(ctx context.Context, r txn.Request) (*txn.Transaction, error) {
	return f.submit(ctx, r)
}

// ReplayOr finds no stored answer.
func (f *transactions) ReplayOr(_ context.Context, _ txn.Request, refusal error) (*txn.Transaction, error) {
	return nil, refusal
}

func (f *transactions) Get(ctx context.Context, id string) (*txn.Transaction, error) {
	return f.get(ctx, id)
}

func (f *transactions) Redeliver(_ context.Context, id, _ string) (*txn.Transaction, error) {
	return f.redeliver(id)
}

// lookups stands in for flow.Records.
type lookups struct {
	list      func(f txn.Filter, limit int, after *txn.Position) (txn.Page, error)
	history   func(id string) ([]txn.Event, error)
	redeliver func(txn.Redelivery) (txn.Redelivered, error)
	cancel    func(id, reason string) (*txn.Transaction, error) // nil: no transaction is found
}

func (f *lookups) Cancel(_ context.Context, id, _, reason string) (*txn.Transaction, error) {
	if f.cancel == nil {
		return nil, txn.Errorf(txn.CodeNotFound, "no transaction has this id")
	}

	return f.cancel(id, reason)
}

func (f *lookups) List(_ context.Context, filter txn.Filter, limit int, after *txn.Position) (txn.Page, error) {
	return f.list(filter, limit, after)
}

func (f *lookups) History(_ context.Context, id string) ([]txn.Event, error) { return f.history(id) }

func (f *lookups) Redeliver(_ context.Context, r txn.Redelivery) (txn.Redelivered, error) {
	return f.redeliver(r)
}

// routes stands in for routing.Router.
type routes struct {
	preview func(txn.RouteQuery) (txn.RoutePreview, error)
	topic   func(string) (txn.TopicQueues, error)
	retire  func(txn.Retirement) (txn.Retired, error)
}

func (f *routes) Retire(_ context.Context, r txn.Retirement) (txn.Retired, error) { return f.retire(r) }

func (f *routes) Preview(_ context.Context, q txn.RouteQuery) (txn.RoutePreview, error) {
	return f.preview(q)
}

func (f *routes) TopicQueues(_ context.Context, topic string) (txn.TopicQueues, error) {
	return f.topic(topic)
}

// halfMessages are the half messages that the test's brokers store.
type halfMessages txn.HeldHalves

func (f *halfMessages) Held(context.Context) txn.HeldHalves { return txn.HeldHalves(*f) }

type readiness func(context.Context) []httpapi.Check

func (f readiness) Ready(ctx context.Context) []httpapi.Check { return f(ctx) }

type hashSelector struct{}

func (hashSelector) Name() string { return "hash" }
func (hashSelector) Select([]txn.Queue, txn.SelectorInput) (txn.Route, error) {
	return txn.Route{}, nil
}

// shippedKinds returns one kind with the path that openapi.yaml shows, and one
// without a path.
func shippedKinds() []*txn.Kind {
	large := txn.DefaultOptions()
	large.ResultLimit = 4 << 20
	return []*txn.Kind{
		{
			Name:        "order.create",
			Path:        "/v1/orders",
			Destination: txn.Destination{Topic: "orders", Selector: hashSelector{}},
			Tag:         "created",
			Local:       txn.LocalHandler,
			Timeout:     5 * time.Second,
			Options:     txn.DefaultOptions(),
		},
		{
			Name:        "payment.capture",
			Destination: txn.Destination{Topic: "payments", Selector: hashSelector{}},
			Local:       txn.LocalSQL,
			Timeout:     time.Minute,
			Immunity:    10 * time.Second,
			Options:     large,
		},
	}
}

// harness is an API with fake dependencies. Its method serve checks all
// requests and answers against openapi.yaml.
type harness struct {
	t            testing.TB
	handler      http.Handler
	transactions *transactions
	lookups      *lookups
	cursors      *cursor.Sealer
	routes       *routes
	halfMessages halfMessages
	reconciler   reconciler
	messages     *sender
	checks       []httpapi.Check
	registry     *prometheus.Registry
	log          *lockedBuffer
	requests     []txn.Request // requests that reached Submit
	audit        auditStore
}

// auditStore stands in for the audit records.
type auditStore struct {
	mu     sync.Mutex
	list   []access.AuditRecord
	err    error // returned by the next Begin
	endErr error // returned by the next End
}

func (r *auditStore) Begin(_ context.Context, d access.AuditRecord) (int64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.err != nil {
		return 0, r.err
	}

	d.ID = int64(len(r.list) + 1)
	r.list = append(r.list, d)
	return d.ID, nil
}

func (r *auditStore) End(_ context.Context, id int64, outcome access.Outcome, status int) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.list[id-1].Outcome = outcome
	r.list[id-1].Status = status
	return r.endErr
}

func (r *auditStore) List(_ context.Context, before int64, tenant string, limit int) ([]access.AuditRecord, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	var list []access.AuditRecord
	for _, d := range slices.Backward(r.list) {
		inPage := before == 0 || d.ID < before
		ofTenant := tenant == "" || d.Tenant == tenant
		if inPage && ofTenant && len(list) < limit {
			list = append(list, d)
		}
	}

	return list, r.err
}

func setup(t testing.TB) *harness {
	t.Helper()

	h := &harness{
		t:            t,
		registry:     prometheus.NewRegistry(),
		log:          &lockedBuffer{},
		transactions: &transactions{},
		lookups:      &lookups{},
		routes:       &routes{},
		messages:     &sender{},
	}

	h.transactions.submit = func(_ context.Context, r txn.Request) (*txn.Transaction, error) {
		r.Header = nil
		r.Caller = nil
		r.Memory = nil // none of these can be compared
		h.requests = append(h.requests, r)
		return delivered(r), nil
	}
	h.transactions.get = func(_ context.Context, id string) (*txn.Transaction, error) {
		return delivered(txn.Request{ID: id, Kind: "order.create", ShardKey: "acme"}), nil
	}
	h.lookups.history = func(string) ([]txn.Event, error) { return []txn.Event{}, nil }

	h.cursors = cursor.NewSealer(func(context.Context) ([]byte, error) { return []byte("key"), nil })
	h.handler = newHandler(t, h.config())

	return h
}

func (h *harness) config() httpapi.Config {
	return httpapi.Config{
		Transactions: h.transactions,
		Payloads:     h.transactions,
		Records:      h.lookups,
		Cursors:      h.cursors,
		Routes:       h.routes,
		HalfMessages: &h.halfMessages,
		Consumers:    partialConsumers{},
		DeadLetters:  partialDeadLetters{},
		Survey:       partialSurvey{},
		Messages:     h.messages,
		Reconciler:   &h.reconciler,
		Losses:       &h.reconciler,
		Audit:        &h.audit,
		Activity:     idleActivity{},
		Topics:       []string{"orders", "payments"},
		Readiness:    readiness(func(context.Context) []httpapi.Check { return h.checks }),
		Kinds:        shippedKinds(),
		Timing:       txn.DefaultTiming(),
		Retention:    168 * time.Hour,
		OpenAPI:      openAPI(),
		Gatherer:     h.registry,
		Registerer:   h.registry,
		Log:          slog.New(slog.NewJSONHandler(h.log, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
}

func newHandler(t testing.TB, config httpapi.Config) http.Handler {
	t.Helper()
	handler, err := httpapi.New(config)
	if err != nil {
		t.Fatalf("New: %v", err)
	}
	return handler
}

// serve sends a request to the API, and checks request and answer against
// openapi.yaml.
func (h *harness) serve(r *http.Request) *answer {
	h.t.Helper()

	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
	}

	w := httptest.NewRecorder()
	h.handler.ServeHTTP(w, r)

	a := &answer{t: h.t, ResponseRecorder: w}
	contract().check(h.t, r, body, a)
	return a
}

// post posts JSON. headers are names and values in turn.
func (h *harness) post(path, body string, headers ...string) *answer {
	h.t.Helper()

	r := newRequest(path, body)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}

	return h.serve(r)
}

func newRequest(path, body string) *http.Request {
	r := httptest.NewRequest(http.MethodPost, path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	return r
}

func (h *harness) get(path string) *answer {
	h.t.Helper()
	return h.serve(httptest.NewRequest(http.MethodGet, path, nil))
}

// answer is a recorded answer with functions that check it.
type answer struct {
	*httptest.ResponseRecorder
	t testing.TB
}

// problem is a problem document as clients read it.
type problem struct {
	Type, Title, Detail, Code string
	Status                    int
	RequestID                 string `json:"request_id"`
	Errors                    []struct{ Pointer, Message string }
	Rejection                 *struct{ SQLState, Constraint *string }
}

func (a *answer) want(status int) *answer {
	a.t.Helper()
	if a.Code != status {
		a.t.Fatalf("got status %d, want %d; body %s", a.Code, status, a.Body)
	}
	return a
}

func (a *answer) problem(status int, code string) problem {
	a.t.Helper()
	a.want(status)

	var p problem
	if err := json.Unmarshal(a.Body.Bytes(), &p); err != nil {
		a.t.Fatalf("problem document: %v; body %s", err, a.Body)
	}

	if p.Code != code || p.Status != status {
		a.t.Fatalf("got code %q and status %d, want %q and %d", p.Code, p.Status, code, status)
	}
	return p
}

// delivered returns a committed transaction whose message is visible.
func delivered(r txn.Request) *txn.Transaction {
	id := r.ID
	if id == "" {
		id = "0190163d-8694-739b-aea5-966c26f8ad91"
	}

	at := time.Date(2024, 5, 17, 11, 30, 0, 104211999, time.FixedZone("CEST", 7200))
	return &txn.Transaction{
		ID:        id,
		Kind:      r.Kind,
		State:     txn.StateCommitted,
		Delivery:  txn.DeliveryDelivered,
		ShardKey:  r.ShardKey,
		Topic:     "orders",
		Tag:       "created",
		MessageID: "7F0000010A2C18B4AAC27E5D1F3C0001",
		Route: txn.Route{
			Queue:    txn.Queue{Broker: "broker-a", ID: 3},
			Selector: "hash",
			Reason:   "fnv1a64(shard_key) mod 8 = 3",
		},
		Result:      json.RawMessage(`{"total_minor": 12.50}`),
		CreatedAt:   at,
		DecidedAt:   at.Add(time.Millisecond),
		DeliveredAt: at.Add(2 * time.Millisecond),
	}
}

// lockedBuffer holds a log that the test reads while the server writes it.
type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}
