package input

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

// Traceparent returns the request's trace context (W3C Trace Context, section
// 3.2) in the form of version 00. It returns "" if the header is missing or
// invalid, because the specification says to ignore a broken one.
func Traceparent(header http.Header) string {
	if len(header["Traceparent"]) != 1 {
		return ""
	}

	var w3c propagation.TraceContext
	normal := propagation.MapCarrier{}
	w3c.Inject(w3c.Extract(context.Background(), propagation.HeaderCarrier(header)), normal)

	return normal["traceparent"]
}

// Limits of W3C Trace Context, section 3.3.1.5: a tracestate is passed on up to
// this length, and long entries are removed first.
const (
	maxTracestateLength = 512
	longEntryLength     = 128
)

// Tracestate returns the request's tracestate. It returns "" if the header is
// invalid, or comes without a valid traceparent.
func Tracestate(header http.Header) string {
	values := header["Tracestate"]
	if len(values) == 0 || Traceparent(header) == "" {
		return ""
	}

	state, err := trace.ParseTraceState(strings.Join(values, ","))
	if err != nil {
		return ""
	}

	entries := strings.Split(state.String(), ",")
	for len(strings.Join(entries, ",")) > maxTracestateLength {
		i := slices.IndexFunc(entries, func(entry string) bool { return len(entry) > longEntryLength })
		if i < 0 {
			i = len(entries) - 1
		}
		entries = slices.Delete(entries, i, i+1)
	}

	return strings.Join(entries, ",")
}
