package traces

import (
	"cmp"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.44.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file follows OpenTelemetry's semantic conventions for HTTP servers and
// for messaging.

// requestAttributes returns the attributes that are known when a request begins.
func requestAttributes(r *http.Request) []attribute.KeyValue {
	scheme := "http"
	if r.TLS != nil {
		scheme = "https"
	}

	version := strings.TrimPrefix(r.Proto, "HTTP/")
	if r.ProtoMajor > 1 {
		version = strconv.Itoa(r.ProtoMajor)
	}

	host := url.URL{Host: r.Host}
	attrs := []attribute.KeyValue{
		semconv.HTTPRequestMethodKey.String(r.Method),
		semconv.URLPath(sanitize(r.URL.EscapedPath())),
		semconv.URLScheme(scheme),
		semconv.NetworkProtocolVersion(version),
		semconv.ServerAddress(sanitize(host.Hostname())),
	}

	if port, err := strconv.Atoi(host.Port()); err == nil {
		attrs = append(attrs, semconv.ServerPort(port))
	}
	if client, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		attrs = append(attrs, semconv.ClientAddress(client))
	}
	if agent := r.UserAgent(); agent != "" {
		attrs = append(attrs, semconv.UserAgentOriginal(sanitize(agent)))
	}

	if r.URL.RawQuery != "" {
		names := slices.Sorted(maps.Keys(r.URL.Query()))
		for i, name := range names {
			names[i] = url.QueryEscape(name) + "=REDACTED" // a client may put a secret there
		}
		attrs = append(attrs, semconv.URLQuery(sanitize(strings.Join(names, "&"))))
	}

	return attrs
}

// sanitize cuts a client's text, and makes it valid UTF-8, because one invalid
// text fails the export of a whole batch.
func sanitize(text string) string { return strings.ToValidUTF8(text[:min(len(text), 1024)], "") }

// stepAttributes returns the kind and the attributes of a step's span. Steps
// that send are of the kind client, not producer, because messages carry the
// context of the request's span.
func stepAttributes(m *txn.Message, step string) (kind trace.SpanKind, attrs []attribute.KeyValue) {
	if m.TxID != "" {
		attrs = append(attrs, attribute.String("txsvc.transaction.id", m.TxID), attribute.String("txsvc.kind", m.Kind))
	}
	if m.Topic != "" {
		attrs = append(attrs, semconv.MessagingDestinationName(m.Topic))
	}

	kind = trace.SpanKindClient
	switch name, _, _ := strings.Cut(step, ":"); name {
	case "route", "local transaction": // no broker takes part
		return trace.SpanKindInternal, attrs
	case "end":
		attrs = append(attrs, semconv.MessagingOperationName("end_transaction"))
	case "check-back":
		kind = trace.SpanKindServer
		attrs = append(attrs, semconv.MessagingOperationName("check_transaction"))
	default:
		attrs = append(attrs, semconv.MessagingOperationName("send"), semconv.MessagingOperationTypeSend)
	}

	if m.UniqKey != "" {
		attrs = append(attrs, semconv.MessagingMessageID(m.UniqKey))
	}
	if m.Queue.IsKnown() {
		attrs = append(attrs, semconv.MessagingDestinationPartitionID(m.Queue.String()))
	}

	// The service uses no namespace.
	return kind, append(attrs, semconv.MessagingSystemRocketMQ, semconv.MessagingRocketMQNamespace(""))
}

// errorType returns the attribute that a failed span needs.
func errorType(code string) attribute.KeyValue {
	return semconv.ErrorTypeKey.String(cmp.Or(code, "_OTHER"))
}
