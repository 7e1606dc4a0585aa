package http

import (
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/http/audit"
	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/permit"
	"github.com/txsvc/txsvc/internal/http/reply"
)

// noScope marks a route that needs no scope.
const noScope access.Scope = ""

// readIf returns the scope read if needsKey is set, and otherwise noScope.
func readIf(needsKey bool) access.Scope {
	if needsKey {
		return access.ScopeRead
	}
	return noScope
}

// guard stands in front of the handlers. It refuses requests by their host,
// origin, key and load, and turns errors into answers.
type guard struct {
	*Config
	auditor     *audit.Auditor
	delayer     refusalDelayer
	keyRefusals *prometheus.CounterVec
}

// answer turns a handler into an http.HandlerFunc. It is the only place where
// errors of handlers become answers.
func (g *guard) answer(h reply.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := h(w, r); err != nil {
			input.DiscardBody(w, r, g.Timing.BodyTimeout, input.MaxDiscarded)
			reply.Fail(w, err)
		}
	}
}

// handle wraps the handler of a route that needs the scope. It refuses a
// request before reading the body if the key is not valid, lacks the scope or
// exceeds one of its limits, or if the service is overloaded. Such an answer
// reveals nothing about transactions. The limits are optional.
func (g *guard) handle(scope access.Scope, h reply.Handler, limits ...routeLimits) http.HandlerFunc {
	if scope == noScope {
		return g.answer(h)
	}
	return g.handleAny(h, []access.Scope{scope}, limits...)
}

// handleAny is like handle, for a route that accepts any of several scopes. h
// itself has to check which of them the request needs.
func (g *guard) handleAny(h reply.Handler, scopes []access.Scope, limits ...routeLimits) http.HandlerFunc {
	answer := g.answer(h)

	return func(w http.ResponseWriter, r *http.Request) {
		rec, recorded := w.(*reply.Recorder)
		if recorded {
			rec.CountErrors = len(limits) > 0
		}

		p, err := g.Access.Identify(r)
		if err != nil {
			g.refuse(w, r, err)
			return
		}

		if recorded && p != nil {
			rec.Principal = p.Name
			rec.Tenant = p.Tenant
		}
		if p != nil {
			setPrincipal(r, p)
		}

		// Count before the scope check, so that forbidden requests count
		// against the limits.
		end, err := g.checkKeyLimits(r.Context(), p, limits)
		if err != nil {
			g.refuse(w, r, err)
			return
		}
		defer end()

		if !slices.ContainsFunc(scopes, p.May) {
			err := permit.MissingScope(scopes[0])
			if scopes[0] == access.ScopeOperate {
				g.auditor.RecordRefusal(w, r, err)
			}
			g.refuse(w, r, err)
			return
		}

		if err := g.admit(r.Context(), limits); err != nil {
			g.refuse(w, r, err)
			return
		}

		answer(w, r)
	}
}

// setPrincipal adds the principal to the context of r. It may change r, because
// the router has copied the request.
func setPrincipal(r *http.Request, p *access.Principal) {
	*r = *r.WithContext(access.With(r.Context(), p))
}

// handleDocument answers /openapi.yaml. Kinds and their schemas need the scope
// read, as in GET /v1/kinds. All other requests get the general API, unless that
// needs a key too.
func (g *guard) handleDocument(service *serviceHandlers) http.HandlerFunc {
	withKinds := g.handle(access.ScopeRead, service.openAPI)
	if g.Access.DocumentKey {
		return withKinds
	}

	general := g.answer(service.generalAPI)
	return func(w http.ResponseWriter, r *http.Request) {
		if p, err := g.Access.Identify(r); err == nil && p.May(access.ScopeRead) {
			withKinds(w, r)
		} else {
			general(w, r)
		}
	}
}

// refuse answers before the body has arrived. Then it reads the rest of the
// body, up to the largest allowed size, because a client that first writes
// everything would otherwise see a broken connection and not the answer.
func (g *guard) refuse(w http.ResponseWriter, r *http.Request, err error) {
	conn := http.NewResponseController(w)
	_ = conn.EnableFullDuplex() // without this, net/http would read the body first

	reply.Fail(w, err)
	_ = conn.Flush()

	input.DiscardBody(w, r, g.Timing.BodyTimeout, input.MaxBody)
}
