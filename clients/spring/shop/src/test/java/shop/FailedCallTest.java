package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import com.alibaba.druid.pool.DruidDataSource;
import io.github.txsvc.spring.TxsvcInbox;
import io.github.txsvc.spring.TxsvcTemplate;
import jakarta.persistence.EntityManager;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** The application catches the library's exception, as teams do around syncSend. */
@SpringBootTest
class FailedCallTest {
  private static final String CANNOT_COMMIT = "the transaction cannot commit";
  private static final DruidDataSource DRUID = new DruidDataSource();

  @Autowired TxsvcTemplate txsvc;
  @Autowired TxsvcInbox inbox;
  @Autowired TransactionTemplate transaction;
  @Autowired DataSource dataSource;
  @Autowired JdbcTemplate jdbc;
  @Autowired EntityManager entities;

  private final String id = UUID.randomUUID().toString();

  @BeforeAll
  static void openDruid() throws SQLException {
    DRUID.setUrl(System.getenv("JDBC_URL"));
    DRUID.setFilters("wall");
  }

  @AfterAll
  static void closeDruid() {
    DRUID.close();
  }

  static Stream<Arguments> failures() {
    List<String> calls =
        List.of("topic", "payload", "delay", "list", "schedule", "cancel", "inbox");
    return Stream.of("jdbc", "jpa", "autosave", "wall")
        .flatMap(way -> calls.stream().map(call -> Arguments.of(way, call)));
  }

  @ParameterizedTest
  @MethodSource("failures")
  void commitThrows(String way, String call) {
    use(way);

    assertCannotCommit(
        () -> {
          insert(way);
          failAndCatch(call);
        });
  }

  @ParameterizedTest
  @MethodSource("failures")
  void commitThrowsAfterFailureInBeforeCommit(String way, String call) {
    use(way);
    TransactionSynchronization listener =
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            failAndCatch(call);
          }
        };

    assertCannotCommit(
        () -> {
          insert(way);
          TransactionSynchronizationManager.registerSynchronization(listener);
        });
  }

  @ParameterizedTest
  @MethodSource("failures")
  void savepointLetsTheTransactionGoOn(String way, String call) {
    use(way);

    transaction.executeWithoutResult(
        status -> {
          insert(way);
          rollBackAfter(() -> failAndCatch(call));
          txsvc.schedule("orders", "x", "k", Duration.ofDays(1), id);
        });

    assertThat(count("purchase")).isOne();
    assertThat(count("txsvc.unsent")).isOne();
  }

  @Test
  void laterSavepointDoesNotHelp() {
    assertCannotCommit(
        () -> {
          insert("jpa");
          failAndCatch("payload");
          rollBackAfter(() -> failAndCatch("topic"));
        });
  }

  @Test
  void commitThrowsAfterFailureInTheLastFlush() {
    for (String call : List.of("topic", "payload")) {
      Purchase purchase = new Purchase();
      purchase.id = id;
      purchase.afterInsert = () -> failAndCatch(call);

      assertCannotCommit(() -> entities.persist(purchase));
    }
  }

  @Test
  void commitOfAnotherDataSourceThrows() {
    TxsvcTemplate elsewhere = txsvc;
    use("autosave");

    assertCannotCommit(
        () -> {
          insert("jdbc");
          assertThat(catchThrowable(() -> elsewhere.publish("orders", "x"))).isNotNull();
        });
  }

  /**
   * With autosave, the driver undoes each failed statement, and the transaction stays usable.
   * Druid's wall refuses the statements that it does not know.
   */
  private void use(String way) {
    if (way.equals("autosave") || way.equals("wall")) {
      String autosave = System.getenv("JDBC_URL") + "&autosave=always";
      dataSource = way.equals("wall") ? DRUID : new DriverManagerDataSource(autosave);
      jdbc = new JdbcTemplate(dataSource);
      txsvc = new TxsvcTemplate(dataSource);
      inbox = new TxsvcInbox(dataSource);
    }
    if (!way.equals("jpa")) {
      transaction = new TransactionTemplate(new DataSourceTransactionManager(dataSource));
    }
  }

  private void insert(String way) {
    if (!way.equals("jpa")) {
      jdbc.update("insert into purchase values (?)", id);
      return;
    }

    Purchase purchase = new Purchase();
    purchase.id = id;
    entities.persist(purchase);
    entities.flush();
  }

  private void rollBackAfter(Runnable work) {
    jdbc.execute(
        (Connection connection) -> {
          Savepoint attempt = connection.setSavepoint();
          work.run();
          connection.rollback(attempt);
          return null;
        });
  }

  private void failAndCatch(String call) {
    assertThatThrownBy(
        () -> {
          switch (call) {
            case "topic" -> txsvc.publish("ordrs", "x");
            case "payload" -> txsvc.publish("orders", "");
            case "delay" -> txsvc.schedule("orders", "x", "k", (Duration) null, null);
            case "schedule" -> txsvc.schedule("orders", "x", "k", Duration.ofDays(9999), null);
            case "list" -> txsvc.publishAll("orders:a||b", List.of("x", "y"));
            case "inbox" -> inbox.firstTime("g", "not a message");
            default -> txsvc.cancel("\0");
          }
        });
  }

  private void assertCannotCommit(Runnable work) {
    assertThatThrownBy(() -> transaction.executeWithoutResult(status -> work.run()))
        .hasStackTraceContaining(CANNOT_COMMIT);
    assertThat(count("purchase")).isZero();
  }

  private int count(String table) {
    String sql = "select count(*) from " + table + " where id = ?";
    return jdbc.queryForObject(sql, Integer.class, id);
  }
}
