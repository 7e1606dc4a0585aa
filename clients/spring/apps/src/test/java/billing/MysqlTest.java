package billing;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import com.zaxxer.hikari.HikariDataSource;
import io.github.txsvc.spring.TxsvcInbox;
import io.github.txsvc.spring.TxsvcTemplate;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Collections;
import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.flywaydb.core.Flyway;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.datasource.init.ResourceDatabasePopulator;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.mock.env.MockEnvironment;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests the inbox on MariaDB, with a pool of one connection. */
class MysqlTest {
  private final HikariDataSource pool = new HikariDataSource();
  private final JdbcTemplate jdbc = new JdbcTemplate(pool);
  private final TransactionTemplate transaction =
      new TransactionTemplate(new JdbcTransactionManager(pool));
  private final TxsvcInbox inbox = new TxsvcInbox(pool);

  @BeforeEach
  void startWithAnEmptyDatabase() throws SQLException {
    String url = System.getenv("MARIADB_URL");
    try (Connection admin = DriverManager.getConnection(url);
        Statement statement = admin.createStatement()) {
      statement.execute("drop database if exists inbox");
      statement.execute("create database inbox");
    }

    pool.setJdbcUrl(url.replace("/shop?", "/inbox?"));
    pool.setMaximumPoolSize(1);
    new ResourceDatabasePopulator(new ClassPathResource("txsvc/inbox-mysql.sql")).execute(pool);
  }

  @AfterEach
  void closePool() {
    pool.close();
  }

  @Test
  void rowsOfTheManualsStatementCount() {
    jdbc.update("insert into txsvc_inbox values ('billing', 'orders', 'A', now())");

    assertThat(isNew("A")).isFalse();
    assertThat(isNew("A")).isFalse();
    assertThat(isNew("a")).isTrue();

    transaction.executeWithoutResult(
        status -> {
          assertThat(inbox.firstTime("billing", message("B"))).isTrue();
          assertThat(inbox.firstTime("billing", message("B"))).isFalse();
        });
    assertThat(count("message_id = 'B'")).isOne();
  }

  @Test
  void flywayLoadsTheTable() {
    jdbc.execute("drop table txsvc_inbox");
    Flyway flyway =
        Flyway.configure()
            .dataSource(pool.getJdbcUrl(), null, null)
            .locations("classpath:txsvc-flyway/inbox-mysql")
            .validateMigrationNaming(true)
            .load();

    flyway.baseline(); // without it, Flyway reads system tables that the test server lacks
    flyway.migrate();
    flyway.migrate();

    assertThat(isNew("A")).isTrue();
  }

  @Test
  void deletesOnlyExpiredRows() {
    addRows("old", 1200, 15);
    addRows("recent", 7, 13);

    receive();

    assertThat(count("consumer_group = 'old'")).isZero();
    assertThat(count("consumer_group = 'recent'")).isEqualTo(7);
  }

  @Test
  void cleanupWaitsForNoConsumer() throws SQLException {
    addRows("old", 3, 15);
    jdbc.execute("set innodb_lock_wait_timeout = 1");

    try (Connection slow = DriverManager.getConnection(pool.getJdbcUrl());
        Statement statement = slow.createStatement()) {
      slow.setAutoCommit(false);
      statement.execute("insert into txsvc_inbox values ('a', 'b', 'c', now() - interval 1 hour)");

      isNew("A");
      assertThat(count("consumer_group = 'old'")).isZero();
    }
  }

  @Test
  void retentionIsSetting() {
    String setting = "txsvc.inbox.mysql-retention-days";
    inbox.setEnvironment(new MockEnvironment().withProperty(setting, "21"));
    addRows("old", 3, 22);
    addRows("recent", 7, 20);

    isNew("A");

    assertThat(count("consumer_group = 'old'")).isZero();
    assertThat(count("consumer_group = 'recent'")).isEqualTo(7);
    assertThatThrownBy(() -> inbox.setEnvironment(new MockEnvironment().withProperty(setting, "0")))
        .hasMessageContaining("must be positive");
  }

  @Test
  void failedCleanupLeavesTheMessageHandled() {
    addRows("old", 1, 15);
    jdbc.execute(
        "create trigger keep before delete on txsvc_inbox for each row signal sqlstate '45000'");

    assertThat(isNew("A")).isTrue();
    assertThat(isNew("A")).isFalse();
  }

  /** The deadlock's victim is the smaller transaction, so the other one has many rows. */
  @Test
  void caughtDeadlockIsNoSuccess() throws SQLException {
    jdbc.execute("create table account (id int primary key)");

    try (Connection connection = DriverManager.getConnection(pool.getJdbcUrl())) {
      connection.setAutoCommit(false);
      JdbcTemplate other = new JdbcTemplate(new SingleConnectionDataSource(connection, true));
      for (int id = 100; id < 150; id++) {
        other.update("insert into account values (?)", id);
      }

      TxsvcInbox.Work work =
          () -> {
            jdbc.update("insert into account values (1)");
            CompletableFuture<Integer> waiting =
                CompletableFuture.supplyAsync(() -> other.update("insert into account values (1)"));
            assertThat(catchThrowable(() -> jdbc.update("insert into account values (100)")))
                .hasMessageContaining("Deadlock");
            waiting.join();
            connection.rollback();
            jdbc.update("insert into account values (2)");
          };

      assertThatThrownBy(() -> inbox.once("billing", message("A"), work))
          .hasMessageContaining("the work has caught an error of the database");
    }

    assertThat(jdbc.queryForList("select id from account", Integer.class)).isEmpty();
    assertThat(isNew("A")).isTrue();
  }

  /** Partitions by time need the time in the key, so that key lets every copy in. */
  @Test
  void tableWithoutItsKeyIsRefused() {
    jdbc.execute(
        "alter table txsvc_inbox drop primary key,"
            + " add primary key (consumer_group, topic, message_id, received_at)");
    isNew("A");
    jdbc.update("update txsvc_inbox set received_at = now() - interval 1 hour");

    assertThatThrownBy(() -> isNew("A")).hasMessageContaining("lacks its primary key");
  }

  @Test
  void mistakesAreNamed() {
    jdbc.execute("set sql_mode = ''");
    assertThatThrownBy(() -> isNew(String.join("", Collections.nCopies(256, "A"))))
        .hasMessageContaining("too long");

    assertThatThrownBy(() -> transaction.execute(s -> new TxsvcTemplate(pool).publish("t", "x")))
        .hasMessageContaining("publishing needs PostgreSQL");

    jdbc.execute("drop table txsvc_inbox");
    assertThatThrownBy(() -> isNew("A")).hasMessageContaining("load inbox-mysql.sql");
  }

  private void receive() {
    for (int n = 0; n < 100; n++) {
      assertThat(isNew("new-" + n)).isTrue();
    }
  }

  private boolean isNew(String id) {
    return inbox.once("billing", message(id), () -> {});
  }

  private void addRows(String group, int count, int days) {
    String rows = String.join(",", Collections.nCopies(count, "(@g, 'orders', uuid(), @at)"));
    jdbc.update("set @g = ?, @at = now() - interval ? day", group, days);
    jdbc.update("insert into txsvc_inbox values " + rows);
  }

  private int count(String condition) {
    String sql = "select count(*) from txsvc_inbox where " + condition;
    return jdbc.queryForObject(sql, Integer.class);
  }

  private static MessageExt message(String id) {
    MessageExt message = new MessageExt();
    message.setTopic("orders");
    message.setBody("x".getBytes(StandardCharsets.UTF_8));
    MessageAccessor.putProperty(message, "UNIQ_KEY", id);
    return message;
  }
}
