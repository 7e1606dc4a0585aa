package traces_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/telemetry/traces"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/collector"
)

// receive starts a collector and sets it as the endpoint for traces.
func receive(t testing.TB) *collector.Collector {
	t.Helper()
	c := collector.Start(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.URL)
	return c
}

func open(t testing.TB) *traces.Tracer {
	t.Helper()
	tracer, err := traces.New(t.Context(), "1.2.3", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return tracer
}

const clients = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

// TestSpans: a request's span continues the client's trace, and contains its steps and the later work on its message.
func TestSpans(t *testing.T) {
	r := receive(t)
	t.Setenv("OTEL_SERVICE_NAME", "shop")
	tracer := open(t)
	ctx, end := tracer.Request(t.Context(), "POST", clients)
	message := &txn.Message{TxID: "o-1", Kind: "order.create", Topic: "orders", Traceparent: tracer.Traceparent(ctx), ShardKey: "secret-key", Body: []byte("secret")}
	began := time.Now().Add(-time.Second)
	tracer.Step(context.WithoutCancel(ctx), message, "half message", began, &txn.Error{Code: txn.CodeBrokerUnavailable, Detail: "secret", Cause: errors.New("secret")})
	end("/v1/orders", http.StatusServiceUnavailable)
	tracer.Later(message, "resolver", began, nil)
	tracer.Close(t.Context())

	requests, below := r.Below(clients), r.Below(tracer.Traceparent(ctx))
	half := below["half message"]
	if len(r.Spans()) != 3 || requests["POST /v1/orders"] == nil || half == nil || below["resolver"] == nil {
		t.Fatalf("got the spans %v, want the request below the client's span, and the others below the request", r.Spans())
	}
	if took := time.Duration(half.EndTimeUnixNano - half.StartTimeUnixNano); took < time.Second || half.Status.Message != "broker_unavailable" {
		t.Errorf("got %s with the status %s, want a second and the error's code", took, half.Status)
	}
	if about := r.Resource(); !strings.Contains(about, "shop") || !strings.Contains(about, "1.2.3") {
		t.Errorf("got the resource %s, want the service's name and version", about)
	}
	for _, span := range r.Spans() {
		if strings.Contains(span.String(), "secret") {
			t.Errorf("a span holds a payload, a key or the text of an error: %s", span)
		}
	}
}

// TestUntraced: requests have no span if there is no endpoint, the SDK is disabled, or the sampler drops them. Their messages
// still carry the client's trace context.
func TestUntraced(t *testing.T) {
	for name, variables := range map[string][]string{
		"no endpoint": {"OTEL_EXPORTER_OTLP_ENDPOINT", ""}, "disabled": {"OTEL_SDK_DISABLED", "true"}, "no exporter": {"OTEL_TRACES_EXPORTER", "none"},
		"not sampled": {"OTEL_TRACES_SAMPLER", "always_off"},
	} {
		t.Run(name, func(t *testing.T) {
			r := receive(t)
			t.Setenv(variables[0], variables[1])
			tracer := open(t)
			ctx, end := tracer.Request(t.Context(), "POST", clients)
			tracer.Step(ctx, &txn.Message{}, "route", time.Now(), nil)
			if end != nil || tracer.Traceparent(ctx) != "" {
				t.Errorf("got the trace context %q, want none", tracer.Traceparent(ctx))
			}
			tracer.Close(t.Context())
			if spans := r.Spans(); len(spans) > 0 {
				t.Errorf("got the spans %v, want none", spans)
			}
		})
	}
}

// TestVariables: an unsupported value is an error at the start.
func TestVariables(t *testing.T) {
	for name, value := range map[string]string{"OTEL_EXPORTER_OTLP_PROTOCOL": "http/json", "OTEL_TRACES_EXPORTER": "zipkin"} {
		t.Run(name, func(t *testing.T) {
			receive(t)
			t.Setenv(name, value)
			if _, err := traces.New(t.Context(), "", slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), name+"="+value) {
				t.Errorf("got %v, want the variable in the error", err)
			}
		})
	}
}

// TestLimit: the number of traces per second is limited.
func TestLimit(t *testing.T) {
	receive(t)
	tracer := open(t)
	defer tracer.Close(t.Context())
	traced, began := 0, time.Now()
	for range 5000 {
		if _, end := tracer.Request(t.Context(), "POST", ""); end != nil {
			traced++
		}
	}
	if seconds := int(time.Now().Unix()-began.Unix()) + 1; traced < 200 || traced > 200*seconds {
		t.Errorf("got %d traces in %d seconds of the clock, want 200 and at most 200 in each", traced, seconds)
	}
}

// BenchmarkTraced measures a traced request, including the export of its spans. Compare it with BenchmarkUntraced.
func BenchmarkTraced(b *testing.B) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	b.Cleanup(server.Close)
	b.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", server.URL)
	tracer := open(b)
	tracer.Unlimited()
	benchmark(b, tracer)
	tracer.Close(b.Context())
}

func BenchmarkUntraced(b *testing.B) { benchmark(b, open(b)) }

func benchmark(b *testing.B, tracer *traces.Tracer) {
	b.ReportAllocs()
	before := processor(b)
	defer func() { b.ReportMetric(float64(processor(b)-before)/float64(b.N), "cpu-ns/op") }()
	message := &txn.Message{TxID: "o-1", Kind: "order.create", Topic: "orders"}
	for b.Loop() {
		ctx, end := tracer.Request(b.Context(), "POST", "")
		_ = tracer.Traceparent(ctx)
		for _, step := range []string{"route", "half message", "local transaction", "end"} {
			tracer.Step(ctx, message, step, time.Now(), nil)
		}
		if end != nil {
			end("/v1/orders", http.StatusCreated)
		}
	}
}

// processor returns the CPU time of this process. Unlike elapsed time, it does not depend on other processes.
func processor(b *testing.B) time.Duration {
	b.Helper()
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
