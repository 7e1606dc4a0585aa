// Package traces sends spans to an OpenTelemetry collector. It reads OpenTelemetry's standard variables, and does nothing unless
// they name an endpoint.
package traces

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/txsvc/txsvc/internal/txn"
)

// closeWithin bounds the last export when the service stops.
const closeWithin = 2 * time.Second

// Tracer makes the spans of requests and messages. It is safe for concurrent use.
type Tracer struct {
	provider *sdk.TracerProvider // nil: nothing is traced
	tracer   trace.Tracer
	limit    limit
}

// New returns a Tracer that is configured by the OTEL_* environment variables. It fails if one has an unsupported value.
func New(ctx context.Context, version string, log *slog.Logger) (*Tracer, error) {
	if !wanted() {
		return &Tracer{}, nil
	}
	exporter, err := newExporter(ctx)
	if err != nil {
		return nil, err
	}
	about, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithHost(),
		resource.WithAttributes(attribute.String("service.name", "txsvc"), attribute.String("service.version", version)), resource.WithFromEnv())
	if err != nil {
		return nil, fmt.Errorf("OTEL_RESOURCE_ATTRIBUTES: %w", err)
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.WarnContext(ctx, "sending traces", "error", err) }))
	provider := sdk.NewTracerProvider(sdk.WithResource(about), sdk.WithBatcher(exporter))
	return &Tracer{provider: provider, tracer: provider.Tracer("github.com/txsvc/txsvc"), limit: limit{most: tracesPerSecond}}, nil
}

// wanted says whether the environment asks for traces.
func wanted() bool {
	exporter := os.Getenv("OTEL_TRACES_EXPORTER")
	return !strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") && exporter != "none" &&
		(exporter == "otlp" || os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT")+os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") != "")
}

// newExporter returns the exporter for the configured protocol. The exporter reads all other variables itself.
func newExporter(ctx context.Context) (sdk.SpanExporter, error) {
	if e := os.Getenv("OTEL_TRACES_EXPORTER"); e != "" && e != "otlp" {
		return nil, fmt.Errorf("OTEL_TRACES_EXPORTER=%s: only otlp and none are supported", e)
	}
	protocol := os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL")
	if protocol == "" {
		protocol = os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL")
	}
	var exporter sdk.SpanExporter
	var err error
	switch protocol {
	case "", "http/protobuf":
		exporter, err = otlptracehttp.New(ctx)
	case "grpc":
		exporter, err = otlptracegrpc.New(ctx)
	default:
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL=%s: only http/protobuf and grpc are supported", protocol)
	}
	if err != nil {
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_ENDPOINT: %w", err)
	}
	return exporter, nil
}

// Close sends the remaining spans.
func (t *Tracer) Close(ctx context.Context) {
	if t.provider == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeWithin)
	defer cancel()
	_ = t.provider.Shutdown(ctx) // errors go to OpenTelemetry's error handler
}

// Request starts the span of a request, below the client's trace context if there is one. Steps have to use the returned context.
// end is nil if the request is not traced.
func (t *Tracer) Request(ctx context.Context, method, traceparent string) (_ context.Context, end func(route string, status int)) {
	if t.provider == nil || !t.limit.hasRoom() {
		return ctx, nil
	}
	traced, span := t.tracer.Start(remote(ctx, traceparent), method, trace.WithSpanKind(trace.SpanKindServer))
	if !span.IsRecording() {
		return ctx, nil
	}
	t.limit.take()
	return traced, func(route string, status int) {
		span.SetName(method + " " + route)
		span.SetAttributes(attribute.String("http.request.method", method), attribute.String("http.route", route), attribute.Int("http.response.status_code", status))
		if status >= http.StatusInternalServerError {
			span.SetStatus(codes.Error, "")
		}
		span.End()
	}
}

// Traceparent returns the trace context that messages of the request carry, or "" when the request is not traced.
func (t *Tracer) Traceparent(ctx context.Context) string {
	if t.provider == nil {
		return ""
	}
	c := trace.SpanContextFromContext(ctx)
	if !c.IsSampled() {
		return ""
	}
	return "00-" + c.TraceID().String() + "-" + c.SpanID().String() + "-01"
}

// Step records a span for one step of the request in ctx, if that request is traced; see txn.Tracer.
func (t *Tracer) Step(ctx context.Context, m *txn.Message, step string, began time.Time, err error) {
	if t.provider != nil && trace.SpanContextFromContext(ctx).IsSampled() {
		t.note(ctx, m, step, began, err)
	}
}

// Later records work on a message after its request has ended; see txn.Tracer.
func (t *Tracer) Later(m *txn.Message, step string, began time.Time, err error) {
	if t.provider != nil && m.Traceparent != "" && t.limit.hasRoom() {
		t.limit.take()
		t.note(remote(context.Background(), m.Traceparent), m, step, began, err)
	}
}

func (t *Tracer) note(ctx context.Context, m *txn.Message, step string, began time.Time, err error) {
	_, span := t.tracer.Start(ctx, step, trace.WithTimestamp(began))
	if m.TxID != "" {
		span.SetAttributes(attribute.String("txsvc.transaction.id", m.TxID), attribute.String("txsvc.kind", m.Kind),
			attribute.String("messaging.system", "rocketmq"), attribute.String("messaging.destination.name", m.Topic))
	}
	if err != nil {
		span.SetStatus(codes.Error, reason(err))
	}
	span.End()
}

// reason returns the error's code, or the reason of a broker's refusal. The error's text is left out, because it may quote the
// payload.
func reason(err error) string {
	if _, ok := errors.AsType[*txn.Error](err); !ok {
		if _, ok := errors.AsType[*txn.SendError](err); ok {
			return txn.Why(err)
		}
	}
	return string(txn.CodeOf(err))
}

// remote returns a context whose spans continue the trace that traceparent, a W3C trace context, names.
func remote(ctx context.Context, traceparent string) context.Context {
	if traceparent == "" {
		return ctx
	}
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": traceparent})
}
