package http

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/go-chi/chi/v5/middleware"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

// Transactions runs and finds transactions; txn.Service implements it.
type Transactions interface {
	// Submit runs one transaction. Errors that are not *txn.Error are answered as internal.
	Submit(ctx context.Context, r txn.Request) (*txn.Transaction, error)
	// Get returns the transaction with the id, or a *txn.Error.
	Get(ctx context.Context, id string) (*txn.Transaction, error)
	// Redeliver asks for one more attempt to deliver a parked message, and returns the transaction, or a *txn.Error. by
	// is the name of the principal who asks, or empty.
	Redeliver(ctx context.Context, id, by string) (*txn.Transaction, error)
	// Decide carries out decisions about prepared transactions, and returns an answer for each; see txn.Service.
	Decide(ctx context.Context, who txn.Author, wait bool, asked ...txn.Deciding) []txn.DecisionAnswer
}

// Payloads reads stored payloads; rows.Table implements it.
type Payloads interface {
	// Payload returns the body of a transaction's message, or nil if it is no longer kept.
	Payload(ctx context.Context, id string) ([]byte, error)
}

// Routes finds out where messages go; routing.Router implements it. Errors are *txn.Error.
type Routes interface {
	// Preview returns the queue that a message would go to now, without sending one.
	Preview(ctx context.Context, q txn.RouteQuery) (txn.RoutePreview, error)
	// TopicQueues returns the queues of a topic that the configuration names.
	TopicQueues(ctx context.Context, topic string) (txn.TopicQueues, error)
	// Retire declares that a broker is gone for good, or that it is back, and reports how many messages that moves.
	Retire(ctx context.Context, want txn.Retirement) (txn.Retired, error)
}

// Readiness checks the service's dependencies.
type Readiness interface {
	// Ready checks every dependency and returns before ctx ends.
	Ready(ctx context.Context) []Check
}

// Check is the state of one dependency. Everybody may read Detail, so it names what is missing, such as a topic, and
// contains no secret.
type Check struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail"`
	// Degrades: most requests succeed even though this dependency is not OK.
	Degrades bool `json:"-"`
}

// Config has the parts that the API calls. All of them are required, unless their comment says otherwise.
type Config struct {
	Transactions Transactions
	Payloads     Payloads
	Records      Records
	Cursors      Cursors
	Routes       Routes
	HalfMessages HalfMessages
	Messages     Messages
	Readiness    Readiness
	Kinds        []*txn.Kind
	Timing       txn.Timing
	Retention    time.Duration // how long decided transactions, and the answers to their ids, are kept; 0: for ever
	OpenAPI      []byte        // openapi.yaml; /openapi.yaml shows it with the configured kinds
	Gatherer     prometheus.Gatherer
	Registerer   prometheus.Registerer
	Log          *slog.Logger
	Hosts        Hosts    // the host names that requests may use; zero: all
	CORS         []string // origins whose pages may send requests, in the form that browsers send; empty: only those of Hosts
	Overload     Overload
	Tracer       Tracer // nil: requests are not traced
	Access       Access
	Audit        Audit
	// Stopping is closed when the service is about to stop; nil: never. From then on the service is not ready, and each
	// answer closes its connection, so that the client sends its next request elsewhere.
	Stopping <-chan struct{}
}

// api has everything that the handlers need.
type api struct {
	Config
	kinds    []byte // answer to GET /v1/kinds
	duration *prometheus.HistogramVec
	panics   *prometheus.CounterVec
	routes   chi.Routes
	bodies   bodies
	refusals refusals
	holder   holder
	// recordings limits the audit records of refused requests; see recordedRefusals.
	recordings *access.Limiter
	refused    *prometheus.CounterVec
	loads      struct{ transactions, messages load }
	documents  documents
	// resultLimits has the size of the largest allowed result in bytes, by kind name.
	resultLimits map[string]int
	topics       map[string]string // by kind name
}

// New returns the handler of the whole API. It fails if the path of a kind cannot be served. Like
// prometheus.MustRegister, it panics if its metrics are registered already.
func New(config Config) (http.Handler, error) {
	kinds, err := encodeKinds(config.Kinds, config.Retention)
	if err != nil {
		return nil, fmt.Errorf("encoding the kinds: %w", err)
	}
	a := &api{Config: config, kinds: kinds, duration: newDuration(config.Registerer), panics: newPanics(config.Registerer)}
	a.documents.make = func(kinds []*txn.Kind) ([]byte, error) {
		return document(config.OpenAPI, kinds, config.Access.Authenticator != nil && !config.Access.Anonymous)
	}
	a.resultLimits, a.topics = make(map[string]int, len(config.Kinds)), make(map[string]string, len(config.Kinds))
	for _, kind := range config.Kinds {
		a.resultLimits[kind.Name], a.topics[kind.Name] = kind.ResultBytes(), kind.Topic
	}
	a.bodies.within = config.Timing.BodyWithin
	registerBodies(config.Registerer, &a.bodies)
	a.refusals.logs.Interval = time.Second
	a.refused = newRefused(config.Registerer)
	a.recordings = access.NewLimiter(recordedRefusals)
	a.loads.transactions = load{use: access.UseBegin, full: config.Overload.Transactions}
	a.loads.messages = load{use: access.UseBegin, full: config.Overload.Messages}
	router := chi.NewRouter()
	a.routes = router
	return router, a.route(router)
}

// route declares every route and the scope that it needs. The endpoint at a kind's own path does the same as POST
// /v1/transactions. A test fails if these routes differ from those of openapi.yaml.
func (a *api) route(r chi.Router) error {
	r.Use(a.observe, a.allowHosts, a.allowOrigins, middleware.GetHead)
	r.NotFound(a.answer(a.notFound))
	r.MethodNotAllowed(a.answer(a.methodNotAllowed))

	// Transactions: run one, list them, read one, try again to deliver a message.
	r.Post("/v1/transactions", a.handle(access.ScopeSubmit, a.submit(""), a.loads.transactions))
	r.Get("/v1/transactions", a.handle(access.ScopeRead, a.list))
	r.Get("/v1/transactions/{id}", a.handle(access.ScopeRead, a.get))
	r.Post("/v1/transactions/{id}/redeliver", a.handle(access.ScopeOperate, a.redeliver))
	r.Post("/v1/redeliveries", a.handle(access.ScopeOperate, a.redeliverMany))
	// Decisions about transactions of external kinds.
	decides, ends := []access.Scope{access.ScopeSubmit, access.ScopeOperate}, load{use: access.UseFree} // submit for participants, operate for an operator who decides in their place
	r.Post("/v1/transactions/{id}/commit", a.handleAny(a.decide(txn.DecisionCommit), decides, ends))
	r.Post("/v1/transactions/{id}/rollback", a.handleAny(a.decide(txn.DecisionRollback), decides, ends))
	r.Post("/v1/decisions", a.handle(access.ScopeSubmit, a.decideMany, ends))
	// Routes: which queue a message would go to, and the queues of a topic.
	r.Post("/v1/routes/preview", a.handle(access.ScopeRead, a.previewRoute))
	r.Get("/v1/topics/{topic}/queues", a.handle(access.ScopeRead, a.topicQueues))
	// Half messages that nobody has committed or rolled back yet.
	r.Get("/v1/half-messages", a.handle(access.ScopeRead, a.listHalves))
	// Brokers that are gone for good, and brokers that have come back.
	r.Post("/v1/brokers/{broker}/gone", a.handle(access.ScopeOperate, a.retire(false)))
	r.Post("/v1/brokers/{broker}/back", a.handle(access.ScopeOperate, a.retire(true)))
	// Messages without a transaction.
	r.Post("/v1/messages", a.handle(access.ScopeSend, a.send, a.loads.messages))
	// Audit records: who used the scope operate, and for what.
	r.Get("/v1/audit", a.handle(access.ScopeOperate, a.listAudit))
	// The configuration of this instance.
	r.Get("/v1/kinds", a.handle(access.ScopeRead, a.listKinds))
	// Health checks, metrics, documents and the console, for the people who run the service.
	r.Get("/healthz", a.handle(open, a.health))
	r.Get("/readyz", a.handle(open, a.ready))
	r.Get("/balancerz", a.handle(open, a.takesRequests))
	r.Get("/metrics", a.handle(readIf(a.Access.MetricsKey), a.metrics))
	r.Get("/openapi.yaml", a.handle(readIf(a.Access.DocumentKey), a.openAPI))
	r.Get("/docs", a.handle(open, a.docs))
	r.Get("/docs/{file}", a.handle(open, a.docsFile))
	r.Get("/console", a.handle(open, a.console))
	r.Get("/console/{file}", a.handle(open, a.consoleFile))
	// The kinds' own paths come last, because they must not replace another route.
	for _, kind := range a.Kinds {
		if kind.Path == "" {
			continue
		}
		if err := checkKindPath(r, kind.Path); err != nil {
			return fmt.Errorf("path %q of kind %q: %w", kind.Path, kind.Name, err)
		}
		r.Post(kind.Path, a.handle(access.ScopeSubmit, a.submit(kind.Name), a.loads.transactions))
	}
	return nil
}

// checkKindPath refuses a path that the router would read as a pattern, or that belongs to another route.
func checkKindPath(r chi.Router, path string) error {
	if !strings.HasPrefix(path, "/") || strings.ContainsAny(path, "{}*?# ") {
		return errors.New("must begin with / and contain none of { } * ? # or spaces")
	}
	if len(allowed(r, path)) > 0 {
		return errors.New("is taken by another route")
	}
	return nil
}

// allowed returns the methods that the router answers on the path.
func allowed(routes chi.Routes, path string) []string {
	var methods []string
	for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
		if routes.Match(chi.NewRouteContext(), method, path) {
			methods = append(methods, method)
			if method == http.MethodGet {
				methods = append(methods, http.MethodHead)
			}
		}
	}
	return methods
}
