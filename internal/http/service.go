package http

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/txsvc/txsvc/internal/http/openapi"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
)

// Readiness checks the service's dependencies.
type Readiness interface {
	// Ready checks every dependency and returns before ctx ends.
	Ready(ctx context.Context) []Check
}

// Check is the state of one dependency. Everybody may read Detail, so it names
// what is missing, such as a topic, and contains no secret.
type Check struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail"`
	// Degrades: most requests succeed even though this dependency is not OK.
	Degrades bool `json:"-"`
}

// serviceHandlers answer questions about the service itself: its kinds, its
// health, its metrics and its API.
type serviceHandlers struct {
	*Config
	allKinds  []byte // answer to GET /v1/kinds
	documents *openapi.Documents
}

func newServiceHandlers(c *Config) (*serviceHandlers, error) {
	kinds, err := encodeKinds(c.Kinds, c.Retention)
	if err != nil {
		return nil, fmt.Errorf("encoding the kinds: %w", err)
	}

	documents := &openapi.Documents{
		Contract:    c.OpenAPI,
		KeyRequired: c.Access.Authenticator != nil && !c.Access.Anonymous,
	}

	return &serviceHandlers{Config: c, allKinds: kinds, documents: documents}, nil
}

func health(w http.ResponseWriter, _ *http.Request) error {
	reply.Write(w, http.StatusOK, reply.TypeJSON, []byte(`{"status":"ok"}`))
	return nil
}

// readyJSON is the answer of /readyz. With status 503 it has the same form, and
// is no problem document, because monitoring tools look for the name of the
// dependency.
type readyJSON struct {
	Status string  `json:"status"`
	Checks []Check `json:"checks"`
}

// CanServe reports whether the service can answer requests: each dependency is OK
// or only degrades the service.
func CanServe(checks []Check) bool {
	return !slices.ContainsFunc(checks, func(c Check) bool { return !c.OK && !c.Degrades })
}

func (h *serviceHandlers) ready(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), h.Timing.ConnectTimeout)
	defer cancel()

	answer := readyJSON{Status: "ready", Checks: slices.Clone(h.Readiness.Ready(ctx))}
	if h.stopping() {
		answer.Checks = append(answer.Checks, Check{Name: "service", Detail: "is stopping"})
	}

	// With many topics, a failed check would be hard to find.
	slices.SortStableFunc(answer.Checks, func(a, b Check) int { return severityOf(b) - severityOf(a) })

	status := http.StatusOK
	switch {
	case !CanServe(answer.Checks):
		answer.Status = "not_ready"
		status = http.StatusServiceUnavailable
	case slices.ContainsFunc(answer.Checks, func(c Check) bool { return !c.OK }):
		answer.Status = "degraded"
	}

	return reply.WriteJSON(w, status, reply.TypeJSON, answer)
}

// severityOf is 0 for a check that passes, 1 if it degrades the service, and 2 if it fails.
func severityOf(c Check) int {
	switch {
	case c.OK:
		return 0
	case c.Degrades:
		return 1
	default:
		return 2
	}
}

// checkBalancer answers /balancerz, the check of load balancers. It fails only
// while the service stops. If a broker or the database is down, it is down for
// all replicas, and the service itself knows best which requests it can still
// serve. Until the start is complete, /balancerz gets no answer at all.
func (h *serviceHandlers) checkBalancer(w http.ResponseWriter, _ *http.Request) error {
	if h.stopping() {
		reply.Write(w, http.StatusServiceUnavailable, reply.TypeJSON, []byte(`{"status":"stopping"}`))
		return nil
	}

	reply.Write(w, http.StatusOK, reply.TypeJSON, []byte(`{"status":"ok"}`))
	return nil
}

// metrics gathers all metrics before it answers, so that an error of a
// collector becomes an error and not half a page.
func (h *serviceHandlers) metrics(w http.ResponseWriter, r *http.Request) error {
	families, err := h.Gatherer.Gather()
	if err != nil {
		return &txn.Error{Code: txn.CodeInternal, Detail: "gathering metrics", Cause: err}
	}

	gathered := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return families, nil })
	reply.SetCommonHeaders(w.Header())
	promhttp.HandlerFor(gathered, promhttp.HandlerOpts{}).ServeHTTP(w, r)
	return nil
}

// openAPI answers with the document that has the kinds of the request's principal.
func (h *serviceHandlers) openAPI(w http.ResponseWriter, r *http.Request) error {
	return h.writeDocument(w, permit.OwnKinds(r.Context(), h.Kinds))
}

// generalAPI answers with the document without any kind.
func (h *serviceHandlers) generalAPI(w http.ResponseWriter, _ *http.Request) error {
	return h.writeDocument(w, nil)
}

func (h *serviceHandlers) writeDocument(w http.ResponseWriter, kinds []*txn.Kind) error {
	document, err := h.documents.For(kinds)
	if err != nil {
		return err
	}

	reply.Write(w, http.StatusOK, reply.TypeYAML, document)
	return nil
}
