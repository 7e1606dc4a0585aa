package http

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

// handler answers a request. If it returns an error, it must not have written anything.
type handler func(w http.ResponseWriter, r *http.Request) error

// answer turns a handler into an http.HandlerFunc. It is the only place where errors of handlers become answers.
func (a *api) answer(h handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := h(w, r); err != nil {
			discardBody(w, r, a.Timing.BodyWithin, maxDiscarded)
			fail(w, err)
		}
	}
}

// submit answers a POST of a transaction. name is the kind whose path was used; if it is empty, the body names the
// kind.
func (a *api) submit(name string) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if name != "" {
			if err := a.allowKind(r.Context(), name); err != nil {
				return err
			}
		}
		share := &bodyShare{of: &a.bodies}
		defer share.free()
		data, err := readBody(w, r, share)
		if err != nil {
			return err
		}
		request, err := decodeRequest(data, name)
		if err != nil {
			return err
		}
		if name == "" {
			if err := a.allowKind(r.Context(), request.Kind); err != nil {
				return err
			}
		}
		fromHeader, err := takeIdempotencyKey(&request, r.Header)
		if err != nil {
			return err
		}
		if err := share.growByResult(a.resultLimits[request.Kind]); err != nil { // it would be too late to refuse after the transaction
			return err
		}
		request.Traceparent, request.Header, request.Tenant = a.traceparent(r), r.Header.Get, access.Of(r.Context()).OwnTenant()
		var t *txn.Transaction
		if err = a.checkID(r.Context(), request.ID); err == nil {
			t, err = a.Transactions.Submit(r.Context(), request)
		}
		if err != nil && fromHeader {
			return blameHeader(err)
		}
		if err != nil {
			return err
		}
		writeSubmitted(w, t)
		return nil
	}
}

// takeIdempotencyKey sets r.ID from the header Idempotency-Key if the body has no id, and reports whether it did. If both have an
// id, the two must be equal.
func takeIdempotencyKey(r *txn.Request, header http.Header) (bool, error) {
	keys, given := header["Idempotency-Key"]
	if !given {
		return false, nil
	}
	key, isKey := unquote(keys[0])
	switch {
	case len(keys) > 1:
		return false, txn.Invalid(txn.FieldError{Pointer: "/id", Message: "the header Idempotency-Key is given more than once"})
	case !isKey:
		return false, txn.Invalid(txn.FieldError{Pointer: "/id", Message: "the header Idempotency-Key begins with a quote and is not a string of RFC 9651, section 3.3.3"})
	case key == "":
		return false, txn.Invalid(txn.FieldError{Pointer: "/id", Message: "the header Idempotency-Key must not be empty"})
	case r.ID == "":
		r.ID = key
		return true, nil
	case r.ID != key:
		return false, txn.Invalid(txn.FieldError{Pointer: "/id", Message: "differs from the header Idempotency-Key"})
	default:
		return false, nil
	}
}

// unquote returns the text of a string in the format of structured headers (RFC 9651, section 4.2.5), which the draft
// of the header Idempotency-Key demands. A value that does not begin with a quote is taken literally.
func unquote(value string) (text string, ok bool) {
	inner, quoted := strings.CutPrefix(value, `"`)
	if !quoted {
		return value, true
	}
	var b strings.Builder
	for i := 0; i < len(inner); i++ {
		switch c := inner[i]; {
		case c == '"':
			return b.String(), i == len(inner)-1
		case c == '\\' && i+1 < len(inner) && (inner[i+1] == '"' || inner[i+1] == '\\'):
			i++
			b.WriteByte(inner[i])
		case c == '\\' || c < ' ' || c > '~':
			return "", false
		default:
			b.WriteByte(c)
		}
	}
	return "", false
}

// blameHeader changes errors about the id so that they name the header Idempotency-Key. It copies the error, because other
// requests may share it.
func blameHeader(err error) error {
	e, ok := errors.AsType[*txn.Error](err)
	if !ok || e.Code != txn.CodeInvalidRequest {
		return err
	}
	fields := slices.Clone(e.Fields)
	for i := range fields {
		if fields[i].Pointer == "/id" {
			fields[i].Message = "the header Idempotency-Key " + fields[i].Message
		}
	}
	blamed := txn.Invalid(fields...)
	blamed.Cause = e.Cause
	return blamed
}

func (a *api) get(w http.ResponseWriter, r *http.Request) error {
	id, err := a.pathID(r)
	if err != nil {
		return err
	}
	t, err := a.find(r.Context(), id)
	if err != nil {
		return err
	}
	if t.History, err = a.Records.History(r.Context(), t.ID); err != nil {
		return err
	}
	share := &bodyShare{of: &a.bodies}
	defer share.free()
	if err := share.growByResult(len(t.Result)); err != nil {
		return err
	}
	if access.Of(r.Context()).May(access.ScopeReadPayload) {
		payload, err := a.Payloads.Payload(r.Context(), id)
		if err != nil {
			return txn.DatabaseUnavailable(err, "the database did not answer")
		}
		if err := share.growByResult(len(payload)); err != nil {
			return err
		}
		if t.Payload = payload; payload == nil {
			t.Payload = json.RawMessage("null")
		}
	}
	writeTransaction(w, http.StatusOK, t)
	return nil
}

func (a *api) redeliver(w http.ResponseWriter, r *http.Request) error {
	id, wrong := a.pathID(r)
	own := access.Of(r.Context()).OwnTenant()
	var t *txn.Transaction
	err := a.audited(w, r, access.AuditRecord{Target: target(r)}, http.StatusAccepted, func() (err error) {
		if wrong != nil {
			return wrong
		}
		if own != "" || restricted(r.Context()) { // answers 404 if the principal may not see the transaction
			if _, err := a.find(r.Context(), id); err != nil {
				return err
			}
		}
		t, err = a.Transactions.Redeliver(r.Context(), id, access.Of(r.Context()).Who())
		return err
	})
	if err != nil {
		return err
	}
	writeTransaction(w, http.StatusAccepted, t)
	return nil
}

var errNoSuchID = txn.Errorf(txn.CodeNotFound, "no transaction has this id")

// isID reports whether a transaction can have this id; most is the largest length in bytes. The service does not look
// up other ids, because PostgreSQL would refuse some of them.
func isID(id string, most int) bool {
	return id != "" && len(id) <= most && isPrintable(id)
}

// isPrintable reports whether s is printable ASCII without spaces.
func isPrintable(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// listKinds answers with the kinds that the request's principal may use.
func (a *api) listKinds(w http.ResponseWriter, r *http.Request) error {
	kinds := a.kinds
	if restricted(r.Context()) {
		var err error
		if kinds, err = encodeKinds(a.ownKinds(r.Context()), a.Retention); err != nil {
			return err
		}
	}
	write(w, http.StatusOK, typeJSON, kinds)
	return nil
}

// ownKinds are the kinds that the request's principal may use.
func (a *api) ownKinds(ctx context.Context) []*txn.Kind {
	p := access.Of(ctx)
	return slices.DeleteFunc(slices.Clone(a.Kinds), func(k *txn.Kind) bool { return !p.MayKind(k.Name, k.Topic) })
}

func (a *api) health(w http.ResponseWriter, _ *http.Request) error {
	write(w, http.StatusOK, typeJSON, []byte(`{"status":"ok"}`))
	return nil
}

// readyJSON is the answer of /readyz. With status 503 it has the same form, and is no problem document, because monitoring tools
// look for the name of the dependency.
type readyJSON struct {
	Status string  `json:"status"`
	Checks []Check `json:"checks"`
}

// Serves reports whether the service can answer requests: each dependency is OK or only degrades the service.
func Serves(checks []Check) bool {
	return !slices.ContainsFunc(checks, func(c Check) bool { return !c.OK && !c.Degrades })
}

func (a *api) ready(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), a.Timing.ConnectWithin)
	defer cancel()
	answer, status := readyJSON{Status: "ready", Checks: a.Readiness.Ready(ctx)}, http.StatusOK
	if a.stopping() {
		answer.Checks = append(answer.Checks, Check{Name: "service", Detail: "is stopping"})
	}
	switch {
	case !Serves(answer.Checks):
		answer.Status, status = "not_ready", http.StatusServiceUnavailable
	case slices.ContainsFunc(answer.Checks, func(c Check) bool { return !c.OK }):
		answer.Status = "degraded"
	}
	return writeJSON(w, status, typeJSON, answer)
}

// takesRequests answers /balancerz, the check of load balancers. It fails only while the service stops. If a broker or the
// database is down, it is down for all replicas, and the service itself knows best which requests it can still serve. Until the
// start is complete, /balancerz gets no answer at all.
func (a *api) takesRequests(w http.ResponseWriter, _ *http.Request) error {
	if a.stopping() {
		write(w, http.StatusServiceUnavailable, typeJSON, []byte(`{"status":"stopping"}`))
		return nil
	}
	write(w, http.StatusOK, typeJSON, []byte(`{"status":"ok"}`))
	return nil
}

// stopping reports whether Config.Stopping is closed.
func (a *api) stopping() bool {
	select {
	case <-a.Stopping:
		return true
	default:
		return false
	}
}

// metrics gathers all metrics before it answers, so that an error of a collector becomes an error and not half a page.
func (a *api) metrics(w http.ResponseWriter, r *http.Request) error {
	families, err := a.Gatherer.Gather()
	if err != nil {
		return &txn.Error{Code: txn.CodeInternal, Detail: "gathering metrics", Cause: err}
	}
	gathered := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return families, nil })
	setCommon(w.Header())
	promhttp.HandlerFor(gathered, promhttp.HandlerOpts{}).ServeHTTP(w, r)
	return nil
}

func (a *api) openAPI(w http.ResponseWriter, r *http.Request) error {
	served, err := a.documents.of(a.ownKinds(r.Context()))
	if err != nil {
		return err
	}
	write(w, http.StatusOK, typeYAML, served)
	return nil
}

func (a *api) notFound(_ http.ResponseWriter, _ *http.Request) error {
	return txn.Errorf(txn.CodeNotFound, "nothing is served at this path")
}

// methodNotAllowed also answers requests with methods that the router does not know.
func (a *api) methodNotAllowed(w http.ResponseWriter, r *http.Request) error {
	path := r.URL.RawPath
	if path == "" {
		path = r.URL.Path
	}
	methods := allowed(a.routes, path)
	if len(methods) == 0 {
		return a.notFound(w, r)
	}
	allow := strings.Join(methods, ", ")
	w.Header().Set("Allow", allow)
	return txn.Errorf(codeMethodNotAllowed, "this path answers %s", allow)
}
