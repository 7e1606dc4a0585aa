package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.txsvc.spring.TxsvcInbox;
import io.github.txsvc.spring.TxsvcTemplate;
import java.io.IOException;
import java.math.BigDecimal;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.core.ParameterizedTypeReference;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.ClassUtils;

/** Expects the same results with each version of Spring Boot, and with each client. */
@SpringBootTest(properties = "spring.flyway.locations=classpath:db/migration,classpath:txsvc")
class LibraryTest {
  @Autowired TxsvcTemplate txsvc;
  @Autowired TxsvcInbox inbox;
  @Autowired TransactionTemplate transaction;
  @Autowired JdbcTemplate jdbc;
  @Autowired App.Shop shop;

  @BeforeEach
  void startWithoutMessages() {
    jdbc.execute("select txsvc.clear_messages()");
  }

  @Test
  void runsAsIntended() {
    assertThat(System.getProperty("java.specification.version")).matches(System.getenv("JAVA"));
    assertThat(ClassUtils.isPresent("org.apache.rocketmq.common.message.MessageExt", null))
        .isEqualTo(Boolean.parseBoolean(System.getenv("HAS_CLASSIC")));
  }

  @Test
  void sendsTheSameBytes() {
    Map<String, Object> order = new TreeMap<>();
    order.put("day", LocalDate.of(2026, 1, 2));
    order.put("note", "茶");
    order.put("total", new BigDecimal("1.10"));

    Message<String> text =
        MessageBuilder.withPayload("茶").setHeader("KEYS", "a b").setHeader("shop", 7).build();
    List<Object> payloads = Arrays.asList(order, text, new byte[] {'x'});
    transaction.execute(status -> txsvc.publishAll("audit:paid", payloads, "k"));

    String sql =
        "select concat_ws(' ', convert_from(body, 'UTF8'), tag, keys,"
            + " properties - 'id' - 'timestamp') from txsvc.unsent order by created_at";
    assertThat(jdbc.queryForList(sql, String.class))
        .containsExactly(
            "{\"day\":\"2026-01-02\",\"note\":\"茶\",\"total\":1.10} paid"
                + " {\"contentType\": \"application/json\"}",
            "茶 paid {a,b} {\"shop\": \"7\", \"contentType\": \"text/plain;charset=UTF-8\"}",
            "x paid {\"contentType\": \"application/octet-stream\"}");
  }

  @Test
  void schedulesAndCancels() {
    for (String body : Arrays.asList("first", "after the cleanup")) {
      startWithoutMessages();
      transaction.executeWithoutResult(
          status -> {
            txsvc.schedule("audit", body, "k", Duration.ofHours(1), "kept");
            txsvc.schedule("audit", "x", "k", Instant.now().plusSeconds(60), "cancelled");
          });
      transaction.executeWithoutResult(status -> assertThat(txsvc.cancel("cancelled")).isTrue());

      String sql = "select id || ' ' || convert_from(body, 'UTF8') from txsvc.unsent";
      assertThat(jdbc.queryForList(sql, String.class)).containsExactly("kept " + body);
    }
  }

  @Test
  void caughtErrorFailsTheCommit() {
    assertThatThrownBy(() -> shop.placeCarelessly("lost")).hasMessageContaining("cannot commit");
    assertThat(jdbc.queryForList("select id from purchase", String.class)).isEmpty();
  }

  @Test
  void inboxRecognizesCopies() {
    Message<String> message =
        MessageBuilder.withPayload("x")
            .setHeader("ROCKET_MQ_TOPIC", "orders")
            .setHeader("ROCKET_MQ_MESSAGE_ID", "AB")
            .setHeader("ROCKET_MQ_QUEUE_ID", 1)
            .build();

    transaction.executeWithoutResult(status -> assertThat(inbox.firstTime("g", message)).isTrue());
    transaction.executeWithoutResult(status -> assertThat(inbox.firstTime("g", message)).isFalse());
  }

  @Test
  void onceConvertsAndRollsBack() {
    Message<String> message =
        MessageBuilder.withPayload("[\"2026-01-02\"]")
            .setHeader("rocketmq_TOPIC", "orders")
            .setHeader("rocketmq_MESSAGE_ID", "CD")
            .build();
    TxsvcInbox.Work failing =
        () -> {
          throw new IOException();
        };
    ParameterizedTypeReference<List<LocalDate>> type =
        new ParameterizedTypeReference<List<LocalDate>>() {};
    List<LocalDate> got = new ArrayList<>();

    assertThatThrownBy(() -> inbox.once("g", message, failing))
        .hasCauseInstanceOf(IOException.class);
    assertThat(inbox.once("g", message, type, got::addAll)).isTrue();
    assertThat(inbox.once("g", message, type, got::addAll)).isFalse();
    assertThat(got).containsExactly(LocalDate.of(2026, 1, 2));
  }
}
