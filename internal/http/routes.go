package http

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/go-chi/chi/v5"
	"github.com/go-chi/chi/v5/middleware"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/audit"
	"github.com/txsvc/txsvc/internal/http/console"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/openapi"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/quota"
)

// New returns the handler of the whole API. It fails if the path of a kind
// cannot be served. Like prometheus.MustRegister, it panics if its metrics are
// registered already.
func New(config Config) (http.Handler, error) {
	router := chi.NewRouter()
	return router, addRoutes(router, &config)
}

// CheckKinds returns the error with which [New] would refuse the kinds.
func CheckKinds(kinds []*txn.Kind) error {
	_, err := New(Config{Kinds: kinds, Registerer: prometheus.NewRegistry()})
	return err
}

// PathError says why the path of a kind cannot be served.
type PathError struct {
	Kind   *txn.Kind
	Reason error
}

// Error implements error.
func (e *PathError) Error() string {
	return fmt.Sprintf("path %q of kind %q: %v", e.Kind.Path, e.Kind.Name, e.Reason)
}

// addRoutes declares every route and the scope that it needs. The endpoint at a
// kind's own path does the same as POST /v1/transactions. A test fails if these
// routes differ from those of openapi.yaml.
func addRoutes(r chi.Router, c *Config) error {
	service, err := newServiceHandlers(c)
	if err != nil {
		return err
	}

	bodies := &input.Bodies{Pool: cmp.Or(c.Memory, quota.New(quota.Requests)), Timeout: c.Timing.BodyTimeout}
	input.RegisterMetrics(c.Registerer, bodies)

	auditor := audit.New(c.Audit, c.Log)
	g := &guard{Config: c, auditor: auditor, keyRefusals: newKeyRefusalCounter(c.Registerer)}
	apps := c.apiHandlers(bodies, auditor)
	ops := c.operatorHandlers(bodies, auditor)

	beginLimits := routeLimits{use: access.UseBegin, checkOverload: c.Overload.Transactions}
	sendLimits := routeLimits{use: access.UseBegin, checkOverload: c.Overload.Messages}

	r.Use(newObserver(c).observe, g.allowHosts, g.allowOrigins, middleware.GetHead)
	r.NotFound(g.orFormerPath(notFound, apps, beginLimits))
	r.MethodNotAllowed(g.orFormerPath(methodNotAllowed(r), apps, beginLimits))

	// Transactions: run one, list them, read one, try again to deliver a
	// message, or give it up.
	r.Post("/v1/transactions", g.handle(access.ScopeSubmit, apps.Submit(""), beginLimits))
	r.Get("/v1/transactions", g.handle(access.ScopeRead, apps.ListTransactions))
	r.Get("/v1/transactions/{id}", g.handle(access.ScopeRead, apps.GetTransaction))
	r.Post("/v1/transactions/{id}/redeliver", g.handle(access.ScopeOperate, ops.Redeliver))
	r.Post("/v1/transactions/{id}/cancel", g.handle(access.ScopeOperate, ops.Cancel))
	r.Post("/v1/redeliveries", g.handle(access.ScopeOperate, bodies.WithBody(ops.RedeliverMany)))

	// Decisions about transactions of external kinds. Participants need the
	// scope submit, and an operator who decides in their place needs operate.
	submitOrOperate := []access.Scope{access.ScopeSubmit, access.ScopeOperate}
	decideLimits := routeLimits{use: access.UseFree}
	r.Post("/v1/transactions/{id}/commit", g.handleAny(apps.Decide(txn.DecisionCommit), submitOrOperate, decideLimits))
	r.Post("/v1/transactions/{id}/rollback",
		g.handleAny(apps.Decide(txn.DecisionRollback), submitOrOperate, decideLimits))
	r.Post("/v1/decisions", g.handle(access.ScopeSubmit, apps.DecideMany, decideLimits))

	// Routes: which queue a message would go to, and the queues of a topic.
	r.Post("/v1/routes/preview", g.handle(access.ScopeRead, bodies.WithBody(apps.PreviewRoute)))
	r.Get("/v1/topics", g.handle(access.ScopeRead, apps.ListTopics))
	r.Get("/v1/topics/{topic}/queues", g.handle(access.ScopeRead, apps.GetTopicQueues))

	// Consumer groups: whether they have passed a message, and their lags beside
	// each queue's share of the shard keys.
	r.Get("/v1/transactions/{id}/consumers", g.handle(access.ScopeRead, apps.GetConsumers))
	r.Get("/v1/topics/{topic}/usage", g.handle(access.ScopeRead, apps.GetTopicUsage))

	// Messages that consumer groups have given up: count, list or replay them.
	r.Get("/v1/dead-letters", g.handle(access.ScopeRead, apps.CountDeadLetters))
	r.Get("/v1/dead-letters/messages", g.handle(access.ScopeRead, apps.ListDeadLetters))
	r.Post("/v1/dead-letters/replays", g.handle(access.ScopeOperate, bodies.WithBody(ops.ReplayDeadLetters)))

	// The survey of all consumer groups, from memory.
	r.Get("/v1/consumer-groups", g.handle(access.ScopeRead, apps.ListConsumerGroups))

	// Half messages that nobody has committed or rolled back yet.
	r.Get("/v1/half-messages", g.handle(access.ScopeRead, apps.ListHalfMessages))

	// Brokers that are gone for good, and brokers that have come back.
	r.Post("/v1/brokers/{broker}/gone", g.handle(access.ScopeOperate, bodies.WithBody(ops.Retire(false))))
	r.Post("/v1/brokers/{broker}/back", g.handle(access.ScopeOperate, bodies.WithBody(ops.Retire(true))))

	// Messages that brokers have lost. A comparison needs the scope read, and a
	// repair needs operate.
	readOrOperate := []access.Scope{access.ScopeRead, access.ScopeOperate}
	r.Post("/v1/reconciliations", g.handleAny(bodies.WithBody(ops.Reconcile), readOrOperate))
	r.Get("/v1/losses", g.handle(access.ScopeRead, ops.ListLosses))

	// Messages without a transaction.
	r.Post("/v1/messages", g.handle(access.ScopeSend, apps.SendMessages, sendLimits))

	// Audit records: who used the scope operate, and for what.
	r.Get("/v1/audit", g.handle(access.ScopeOperate, ops.ListAudit))

	// The counts of all replicas for the last hour or day.
	r.Get("/v1/activity", g.handle(access.ScopeRead, ops.GetActivity))

	// The configuration of this instance.
	r.Get("/v1/kinds", g.handle(access.ScopeRead, service.listKinds))

	// Health checks, metrics, documents and the console, for the people who run
	// the service.
	r.Get("/healthz", g.handle(noScope, health))
	r.Get("/readyz", g.handle(noScope, service.ready))
	r.Get("/balancerz", g.handle(noScope, service.checkBalancer))
	r.Get("/metrics", g.handle(readIf(c.Access.MetricsKey), service.metrics))
	r.Get("/openapi.yaml", g.handleDocument(service))
	r.Get("/docs", g.handle(noScope, openapi.DocsPage))
	r.Get("/docs/{file}", g.handle(noScope, openapi.DocsFile))
	r.Get("/", g.handle(noScope, console.Page))
	r.Get("/console", g.handle(noScope, console.Page))
	r.Get("/console/{file}", g.handle(noScope, console.File))

	// The kinds' own paths come last, because they replace the routes that
	// txn.ReservedPath does not protect.
	for i, kind := range c.Kinds {
		if kind.Path == "" {
			continue
		}
		if err := checkKindPath(r, kind.Path, c.Kinds[:i]); err != nil {
			return &PathError{Kind: kind, Reason: err}
		}

		if slices.Contains(allowedMethods(r, kind.Path), http.MethodPost) && c.Log != nil {
			c.Log.WarnContext(context.Background(), "the path of a kind hides an endpoint of the API",
				"kind", kind.Name, "path", kind.Path)
		}
		r.Post(kind.Path, g.handle(access.ScopeSubmit, apps.Submit(kind.Name), beginLimits))
	}

	return nil
}

// checkKindPath refuses a path that the router would read as a pattern, or that
// is reserved or belongs to an earlier kind.
func checkKindPath(r chi.Router, path string, earlier []*txn.Kind) error {
	if !strings.HasPrefix(path, "/") || strings.ContainsAny(path, "{}*?# ") {
		return errors.New("must begin with / and contain none of { } * ? # or spaces")
	}

	reserved := txn.ReservedPath(path) != "" || !strings.HasPrefix(path, "/v1/") && len(allowedMethods(r, path)) > 0
	if reserved || slices.ContainsFunc(earlier, func(k *txn.Kind) bool { return k.Path == path }) {
		return errors.New("is taken by another route")
	}

	return nil
}

// allowedMethods returns the methods that the router answers on the path.
func allowedMethods(routes chi.Routes, path string) []string {
	var methods []string
	for _, method := range []string{
		http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
	} {
		if routes.Match(chi.NewRouteContext(), method, path) {
			methods = append(methods, method)
			if method == http.MethodGet {
				methods = append(methods, http.MethodHead)
			}
		}
	}

	return methods
}

func notFound(_ http.ResponseWriter, _ *http.Request) error {
	return reply.ErrNothingHere
}

// methodNotAllowed also answers requests with methods that the router does not know.
func methodNotAllowed(routes chi.Routes) reply.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		methods := allowedMethods(routes, cmp.Or(r.URL.RawPath, r.URL.Path))
		if len(methods) == 0 {
			return reply.ErrNothingHere
		}

		allow := strings.Join(methods, ", ")
		w.Header().Set("Allow", allow)
		return txn.Errorf(reply.CodeMethodNotAllowed, "this path answers %s", allow)
	}
}
