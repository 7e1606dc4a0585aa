package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import io.github.txsvc.spring.TxsvcTemplate;
import jakarta.persistence.EntityManager;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

@SpringBootTest
class TransactionTest {
  @Autowired TxsvcTemplate txsvc;
  @Autowired TransactionTemplate transaction;
  @Autowired DataSource dataSource;
  @Autowired JdbcTemplate jdbc;
  @Autowired EntityManager entities;
  @Autowired Purchases purchases;
  @Autowired Shop.OrderInbox orders;
  @Autowired List<TransactionExecutionListener> listeners;

  @ParameterizedTest
  @ValueSource(strings = {"jdbc", "jpa", "mybatis"})
  void messageCommitsWithTheRow(String way) {
    TransactionTemplate plain = new TransactionTemplate(new JdbcTransactionManager(dataSource));
    TransactionTemplate chosen = way.equals("jpa") ? transaction : plain;

    for (String outcome : List.of("undone", "kept")) {
      chosen.executeWithoutResult(
          status -> {
            insert(way, way + " " + outcome);
            txsvc.publish("orders:" + way, outcome, "k");
            txsvc.publish("orders:" + way, outcome, "k");
            if (outcome.equals("undone")) {
              status.setRollbackOnly();
            }
          });
    }

    assertThat(orders.awaitTag(way, 2)).extracting(Shop::textOf).containsExactly("kept", "kept");
    assertThat(jdbc.queryForList("select id from purchase where id ^@ ?", String.class, way))
        .containsExactly(way + " kept");
  }

  private void insert(String way, String id) {
    Purchase purchase = new Purchase();
    purchase.id = id;

    switch (way) {
      case "jpa" -> entities.persist(purchase);
      case "mybatis" -> purchases.add(id);
      default -> jdbc.update("insert into purchase values (?)", id);
    }
  }

  @Test
  void refusesWithoutItsTransaction() {
    DataSource other = new DriverManagerDataSource(System.getenv("JDBC_URL"));
    TransactionTemplate elsewhere = new TransactionTemplate(new JdbcTransactionManager(other));

    assertThatThrownBy(() -> txsvc.publish("orders", "x")).hasMessageContaining("@Transactional");
    assertThatThrownBy(() -> txsvc.cancel("x")).hasMessageContaining("@Transactional");
    assertThatThrownBy(() -> elsewhere.execute(status -> txsvc.publish("orders", "x")))
        .isInstanceOf(IllegalTransactionStateException.class);
  }

  @Test
  void refusesAfterTheCommit() {
    TransactionSynchronization late =
        new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            txsvc.publish("orders:late", "x");
          }
        };

    assertThatThrownBy(
            () ->
                transaction.executeWithoutResult(
                    status -> TransactionSynchronizationManager.registerSynchronization(late)))
        .hasMessageContaining("has committed already");
  }

  /** A plain TransactionalEventListener runs in afterCompletion, whose errors Spring only logs. */
  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void refusalAfterCompletionNamesThePhase(boolean jpa) {
    JdbcTransactionManager plain = new JdbcTransactionManager(dataSource);
    plain.setTransactionExecutionListeners(listeners);
    TransactionTemplate chosen = jpa ? transaction : new TransactionTemplate(plain);

    List<Throwable> refusals = new ArrayList<>();
    TransactionSynchronization late =
        new TransactionSynchronization() {
          @Override
          public void afterCompletion(int status) {
            refusals.add(catchThrowable(() -> txsvc.publish("orders:late", "x")));
            refusals.add(
                catchThrowable(() -> chosen.execute(joined -> txsvc.publish("orders:late", "x"))));
          }
        };
    chosen.executeWithoutResult(
        status -> TransactionSynchronizationManager.registerSynchronization(late));

    assertThat(refusals)
        .hasSize(2)
        .allSatisfy(refusal -> assertThat(refusal).hasMessageContaining("BEFORE_COMMIT"));
  }

  @Test
  void errorsNameTheirCause() {
    assertRefused("ordrs", "x", "topic 'ordrs'");
    assertRefused("orders:a||b", "x", "tag must not contain ||");
    assertRefused("accounts", "x", "key_type");
    assertRefused("orders", "", "must not be empty");
    assertRefused("orders", withHeader("__mine"), "__mine: the name is reserved");
    assertRefused("orders", withHeader("FLAG"), "FLAG");
    assertRefused("orders", List.of(withHeader("a")), "batch");
  }

  private static Message<String> withHeader(String name) {
    return MessageBuilder.withPayload("x").setHeader(name, 1).build();
  }

  private void assertRefused(String to, Object payload, String cause) {
    assertThatThrownBy(() -> transaction.execute(status -> txsvc.publish(to, payload, "k")))
        .hasMessageContaining(cause);
  }

  @Test
  void reminderMoves() {
    Duration delay = Duration.ofDays(40).plusMillis(500);
    transaction.execute(status -> txsvc.schedule("orders:later", "old", "k", delay, "r"));

    String days = "select extract(day from deliver_at - created_at) from txsvc.unsent where id = ?";
    assertThat(jdbc.queryForObject(days, Integer.class, "r")).isBetween(39, 40);

    transaction.executeWithoutResult(
        status -> {
          assertThat(txsvc.cancel("unknown")).isFalse();
          assertThat(txsvc.cancel("r")).isTrue();
          txsvc.schedule("orders:later", "new", "k", Instant.now(), "r");
        });
    assertThat(orders.awaitTag("later", 1)).extracting(Shop::textOf).containsExactly("new");
  }
}
