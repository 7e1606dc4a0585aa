package io.github.txsvc.spring;

import io.micrometer.tracing.Span;
import io.micrometer.tracing.TraceContext;
import io.micrometer.tracing.Tracer;
import java.util.function.Supplier;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.util.StringUtils;
import org.springframework.util.function.SingletonSupplier;

/** Returns Micrometer's current span as a W3C traceparent, or null. It needs Micrometer Tracing. */
final class CurrentSpan implements Supplier<String> {
  private final Supplier<Tracer> tracer;

  CurrentSpan(BeanFactory beans) {
    // The tracer may be created after the template.
    tracer =
        SingletonSupplier.of(
            () -> beans.getBeanProvider(Tracer.class).getIfUnique(() -> Tracer.NOOP));
  }

  @Override
  public String get() {
    Span span = tracer.get().currentSpan();
    if (span == null) {
      return null;
    }

    // A tracer that does nothing has empty ids, or zeros.
    TraceContext context = span.context();
    String traceId = context.traceId();
    if (traceId == null || StringUtils.trimLeadingCharacter(traceId, '0').isEmpty()) {
      return null;
    }

    String padding = traceId.length() == 16 ? "0000000000000000" : ""; // Brave's ids of 64 bits
    String flags = Boolean.TRUE.equals(context.sampled()) ? "01" : "00";

    return "00-" + padding + traceId + "-" + context.spanId() + "-" + flags;
  }
}
