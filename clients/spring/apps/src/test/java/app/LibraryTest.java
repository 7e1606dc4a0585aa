package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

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
import org.springframework.beans.factory.config.AutowireCapableBeanFactory;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.core.ParameterizedTypeReference;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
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
  @Autowired AutowireCapableBeanFactory beans;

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
  void refusesDelaysThatItWouldIgnore() {
    Message<String> later = MessageBuilder.withPayload("x").setHeader("DELAY", 3).build();
    Message<String> retried =
        MessageBuilder.fromMessage(later).setHeader("rocketmq_MESSAGE_ID", "AB").build();

    assertThatThrownBy(() -> transaction.execute(status -> txsvc.publish("audit", later)))
        .hasMessageContaining("pass the delay to schedule");
    transaction.execute(status -> txsvc.publish("audit", retried));
    transaction.execute(status -> txsvc.schedule("audit", later, "k", Duration.ofHours(1), null));

    assertThat(jdbc.queryForList("select id from txsvc.unsent")).hasSize(2);
  }

  @Test
  void innerTransactionDoesNotWaitForItself() {
    jdbc.execute("select txsvc.declare_topic('ledger', ordered => true)");
    TransactionTemplate inner = new TransactionTemplate(transaction.getTransactionManager());
    inner.setPropagationBehavior(TransactionTemplate.PROPAGATION_REQUIRES_NEW);
    inner.setTimeout(20);

    transaction.executeWithoutResult(
        outer -> {
          txsvc.publish("ledger", "outer", "k");
          txsvc.publish("audit", "outer", "k");

          assertThatThrownBy(() -> inner.execute(status -> txsvc.publish("ledger", "lost", "k")))
              .hasMessageContaining("only one of the two transactions");
          inner.executeWithoutResult(
              status -> {
                txsvc.publish("ledger", "another key", "other");
                txsvc.publish("audit", "no order", "k");
                assertThat(jdbc.queryForObject("show lock_timeout", String.class)).isEqualTo("0");
              });
        });

    String bodies = "select convert_from(body, 'UTF8') from txsvc.unsent";
    assertThat(jdbc.queryForList(bodies, String.class))
        .containsExactlyInAnyOrder("outer", "outer", "another key", "no order");
  }

  @Test
  void ownTransactionManagerRefusesAfterTheCommit() {
    assumeTrue(
        ClassUtils.isPresent("org.springframework.transaction.TransactionExecutionListener", null));

    PlatformTransactionManager own = new DataSourceTransactionManager(jdbc.getDataSource());
    beans.initializeBean(own, "ownTransactionManager");
    TransactionSynchronization late =
        new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            txsvc.publish("audit", "x");
          }
        };

    assertThatThrownBy(
            () ->
                new TransactionTemplate(own)
                    .executeWithoutResult(
                        status -> TransactionSynchronizationManager.registerSynchronization(late)))
        .hasMessageContaining("has committed already");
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
