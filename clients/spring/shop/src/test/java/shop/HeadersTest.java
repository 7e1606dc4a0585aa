package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.txsvc.spring.TxsvcTemplate;
import io.micrometer.tracing.ScopedSpan;
import io.micrometer.tracing.Tracer;
import java.lang.reflect.Field;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.aopalliance.intercept.MethodInterceptor;
import org.apache.rocketmq.common.message.MessageConst;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

/** Reads what the library has stored. Each test rolls back. */
@SpringBootTest
@Transactional
@ExtendWith(OutputCaptureExtension.class)
class HeadersTest {
  @Autowired TxsvcTemplate txsvc;
  @Autowired JdbcTemplate jdbc;
  @Autowired Tracer tracer;

  @Test
  void dropsWhatTxsvcAndRocketMqAdd() throws IllegalAccessException {
    Map<String, Object> headers = new HashMap<>();
    for (Field field : MessageConst.class.getFields()) {
      if (field.getName().startsWith("PROPERTY_") && field.get(null) instanceof String name) {
        headers.put(name, "0");
      }
    }
    headers.keySet().removeAll(List.of("KEYS", MessageConst.PROPERTY_TRANSIENT_PREFIX));
    headers.putAll(Map.of("TX_ID", "t-1", "TX_KIND", "k", "TX_PARENT", "p", "SHARDING_KEY", "k"));
    headers.putAll(Map.of("rocketmq_MESSAGE_ID", "AB", "rocketmq_KEYS", "t-1 mine", "note", "n"));

    String id = txsvc.publish("orders", message(headers));

    assertThat(column("keys", id)).isEqualTo("{mine}");
    assertThat(column("properties - '{id,timestamp,contentType}'::text[]", id))
        .isEqualTo("{\"note\": \"n\"}");
  }

  @ParameterizedTest
  @ValueSource(strings = {"DELAY", "TIMER_DELAY_SEC", "TIMER_DELAY_MS", "TIMER_DELIVER_MS"})
  void refusesDelaysUnlessCopied(String name, CapturedOutput output) {
    txsvc.publish("orders", message(Map.of(name, 0)));
    assertThat(output).doesNotContain("has no effect");

    txsvc.publish("orders", message(Map.of(name, 3, "UNIQ_KEY", "AB")));
    assertThat(output).contains(name + " has no effect; pass the delay to schedule");

    assertThatThrownBy(() -> txsvc.publish("orders", message(Map.of(name, 3))))
        .hasMessageContaining(name + " has no effect; pass the delay to schedule");
  }

  @Test
  void traceComesFromHeaderThenSpanThenSetting() {
    jdbc.execute("set local txsvc.traceparent = 'setting'");
    List<Object> payloads = List.of(message(Map.of("traceparent", "header")), "x");

    ScopedSpan span = tracer.startScopedSpan("place");
    final List<String> inSpan = txsvc.publishAll("orders", payloads, "k");
    txsvc.schedule("orders", "x", "k", Duration.ofDays(1), "traced");
    span.end();
    List<String> outside = txsvc.publishAll("orders", payloads, "k");

    String current =
        "00-0000000000000000" + span.context().traceId() + "-" + span.context().spanId() + "-01";
    assertThat(inSpan).map(id -> column("traceparent", id)).containsExactly("header", current);
    assertThat(outside).map(id -> column("traceparent", id)).containsExactly("header", "setting");

    String scheduled = "select traceparent from txsvc.transactions where id = 'traced'";
    assertThat(jdbc.queryForObject(scheduled, String.class)).isEqualTo(current);
    assertThat(jdbc.queryForObject("show txsvc.traceparent", String.class)).isEqualTo("setting");
  }

  @Test
  void listTakesOneStatementAndKeepsItsOrder() {
    List<Message<String>> messages =
        IntStream.range(0, 500).mapToObj(n -> message(Map.of("traceparent", "t" + n))).toList();
    CountingDataSource counting = new CountingDataSource(System.getenv("JDBC_URL"));
    TxsvcTemplate counted = new TxsvcTemplate(counting);

    new TransactionTemplate(new JdbcTransactionManager(counting))
        .executeWithoutResult(
            status -> {
              status.setRollbackOnly();
              assertThat(counted.publishAll("orders", List.of(), "list")).isEmpty();

              counting.statements.set(0);
              List<String> ids = counted.publishAll("orders", messages, "list");
              counted.publish("accounts", messages.get(0));
              assertThat(counting.statements).hasValue(2);

              String stored =
                  "select uniq_key || traceparent from txsvc.published"
                      + " where shard_key = 'list' order by seq";
              assertThat(new JdbcTemplate(counting).queryForList(stored, String.class))
                  .isEqualTo(IntStream.range(0, 500).mapToObj(n -> ids.get(n) + "t" + n).toList());
            });
  }

  /** Counts the statements that its connections create. */
  private static final class CountingDataSource extends DriverManagerDataSource {
    final AtomicInteger statements = new AtomicInteger();

    CountingDataSource(String url) {
      super(url);
    }

    @Override
    public Connection getConnection() throws SQLException {
      ProxyFactory proxy = new ProxyFactory(super.getConnection());
      MethodInterceptor counter =
          call -> {
            if (Statement.class.isAssignableFrom(call.getMethod().getReturnType())) {
              statements.incrementAndGet();
            }
            return call.proceed();
          };
      proxy.addAdvice(counter);

      return (Connection) proxy.getProxy();
    }
  }

  private static Message<String> message(Map<String, Object> headers) {
    return MessageBuilder.withPayload("x").copyHeaders(headers).build();
  }

  private String column(String expression, String id) {
    String sql = "select (" + expression + ")::text from txsvc.published where uniq_key = ?";
    return jdbc.queryForObject(sql, String.class, id);
  }
}
