package http

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/txsvc/txsvc/internal/http/input"
	"github.com/txsvc/txsvc/internal/http/reply"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/tally"
)

// maxRequestID is the length of the longest X-Request-Id that is taken from a
// client, in bytes.
const maxRequestID = 128

// statusClientGone is the status in log and metrics when the client hung up
// before the answer (499, as in nginx), because the real status would wrongly
// blame the service.
const statusClientGone = 499

// observer logs, measures and traces all requests.
type observer struct {
	*Config
	duration *prometheus.HistogramVec
	panics   *prometheus.CounterVec
	refusals refusalLog
}

func newObserver(c *Config) *observer {
	o := &observer{Config: c, duration: newDurationHistogram(c.Registerer), panics: newPanicCounter(c.Registerer)}
	o.refusals.throttle.Interval = time.Second
	return o
}

func newDurationHistogram(reg prometheus.Registerer) *prometheus.HistogramVec {
	duration := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "http_request_duration_seconds",
		Help:    "Duration of HTTP requests. Status 499 means that the client hung up.",
		Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10},
	}, []string{"method", "route", "status"})

	reg.MustRegister(duration)
	return duration
}

// newPanicCounter registers the counter with all its labels at 0, because Prometheus
// cannot see an increase of a series that is new.
func newPanicCounter(reg prometheus.Registerer) *prometheus.CounterVec {
	panics := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "txsvc_panics_total",
		Help: "Requests that ended in a panic, by its source: your handler, your selector, or the service.",
	}, []string{"in"})
	reg.MustRegister(panics)

	for _, in := range []string{txn.PanicHandler, txn.PanicSelector, txn.PanicService} {
		panics.WithLabelValues(in)
	}

	return panics
}

// observe wraps all routes. It gives each request an id, writes one log record,
// measures the duration, and turns a panic into a 500.
func (o *observer) observe(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		start := time.Now()
		rec := &reply.Recorder{ResponseWriter: w, RequestID: requestID(r.Header), Context: r.Context()}
		w.Header().Set("X-Request-Id", rec.RequestID)
		if o.stopping() {
			w.Header().Set("Connection", "close")
		}

		r = o.trace(r, rec)
		defer func() {
			aborted := handlePanic(rec, recover())
			o.record(r, rec, time.Since(start))
			if aborted != nil {
				panic(aborted)
			}
		}()

		next.ServeHTTP(rec, r)
	})
}

// requestID returns the client's X-Request-Id if it is safe to repeat in
// answers and logs, or else a new id.
func requestID(header http.Header) string {
	if id := header.Get("X-Request-Id"); id != "" && len(id) <= maxRequestID && input.IsPrintable(id) {
		return id
	}
	return rand.Text()
}

// handlePanic turns a panic into a 500, and keeps its stack for the log. If an
// answer has already begun, handlePanic returns a value with which the caller has
// to panic: that cuts the connection, so that the client does not mistake half
// an answer for a whole one.
func handlePanic(r *reply.Recorder, cause any) any {
	switch cause {
	case nil:
		return nil
	case http.ErrAbortHandler: //nolint:errorlint // net/http panics with this very value
		return cause
	}

	err := &txn.Error{Code: txn.CodeInternal, Detail: "panic", Cause: txn.Recovered(txn.PanicService, cause)}
	if r.Status != 0 {
		r.Err = err
		r.Status = http.StatusInternalServerError
		return http.ErrAbortHandler
	}

	reply.Fail(r, err)
	return nil
}

// record logs and measures a request. Of the client's input it logs only the
// request id, because a path may contain the id of a transaction, and errors
// may repeat input.
func (o *observer) record(r *http.Request, rec *reply.Recorder, elapsed time.Duration) {
	route := chi.RouteContext(r.Context()).RoutePattern()
	method := methodLabel(r.Method)
	status := rec.Status
	if rec.Err != nil && rec.HungUp {
		status = statusClientGone
	}

	if rec.CountErrors && rec.Err != nil {
		countError(o.Tally, rec.Err)
	}
	if panicked, ok := errors.AsType[*txn.Panic](rec.Err); ok {
		o.panics.WithLabelValues(panicked.In).Inc()
	}
	if rec.EndSpan != nil {
		rec.EndSpan(route, status)
	}

	if route == "" {
		route = "unmatched"
	}
	o.duration.WithLabelValues(method, route, strconv.Itoa(status)).Observe(elapsed.Seconds())

	if isOverloadRefusal(rec.Err, status) {
		o.refusals.add(r.Context(), o.Log, status)
		return
	}

	level := levelOf(status)
	// /readyz says that the service stops, which is planned.
	if status == http.StatusServiceUnavailable && rec.Err == nil && o.stopping() {
		level = slog.LevelDebug
	}

	refused, ok := errors.AsType[*txn.Error](rec.Err)
	rejected := ok && refused.Code == txn.CodeRejected
	unforeseen := rejected && !refused.Final && refused.Cause != nil
	if unforeseen { // the kind did not reject this on purpose, so an operator should look
		level = slog.LevelWarn
	}

	if !o.Log.Enabled(r.Context(), level) {
		return
	}

	attrs := []slog.Attr{
		slog.String("method", method),
		slog.String("route", route),
		slog.Int("status", status),
		slog.Float64("duration_ms", float64(elapsed.Microseconds())/1000),
		slog.String("request_id", rec.RequestID),
	}
	if rec.Principal != "" {
		attrs = append(attrs, slog.String("principal", rec.Principal))
	}
	if rec.Err != nil {
		attrs = append(attrs, errorAttrs(rec)...)
	}
	if unforeseen {
		attrs = append(attrs, slog.Any("error", rec.Err))
	}

	o.Log.LogAttrs(context.WithoutCancel(r.Context()), level, "request", attrs...)
}

// errorAttrs returns attributes that say why a request failed: the code, the
// rule that refused it, the number of wrong fields, and the cause if the client
// is not at fault.
func errorAttrs(rec *reply.Recorder) []slog.Attr {
	attrs := []slog.Attr{slog.String("code", string(txn.CodeOf(rec.Err)))}
	if e, ok := errors.AsType[*txn.Error](rec.Err); ok {
		if e.TransactionID != "" {
			attrs = append(attrs, slog.String("id", e.TransactionID))
		}
		if e.Rejection != nil {
			attrs = append(attrs,
				slog.String("sqlstate", e.Rejection.SQLState),
				slog.String("constraint", e.Rejection.Constraint))
		}
		if len(e.Fields) > 0 {
			attrs = append(attrs, slog.Int("field_errors", len(e.Fields)))
		}
	}

	if rec.Status >= http.StatusInternalServerError {
		attrs = append(attrs, slog.Any("error", rec.Err))
	}

	return attrs
}

// levelOf returns the log level for a status. Successful requests are logged at
// debug level, so that the log stays quiet.
func levelOf(status int) slog.Level {
	switch {
	case status >= http.StatusInternalServerError:
		return slog.LevelError
	case status >= http.StatusBadRequest:
		return slog.LevelInfo
	default:
		return slog.LevelDebug
	}
}

// methodLabel limits the label's values, because clients can send any word as a
// method.
func methodLabel(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
		http.MethodConnect, http.MethodOptions, http.MethodTrace:
		return method
	default:
		return "other"
	}
}

// countError counts the error of a request that begins or decides a
// transaction, or that sends messages.
func countError(tally *tally.Tally, err error) {
	switch a := reply.AnswerTo(err); {
	case tally == nil, a.Err.Replayed:
	case a.Status >= http.StatusInternalServerError:
		tally.Failed(string(a.Err.Code))
	case a.Err.Code == txn.CodeRejected && !a.Err.Final: // no list has it, because nothing was stored
		tally.Refused("rejected_for_now")
	default:
		tally.Refused(string(cmp.Or(a.Code, a.Err.Code)))
	}
}
