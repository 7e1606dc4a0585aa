package proxies;

import io.github.txsvc.spring.TxsvcInbox;
import io.github.txsvc.spring.TxsvcTemplate;
import java.util.List;
import java.util.UUID;
import javax.sql.DataSource;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.init.ResourceDatabasePopulator;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.support.TransactionTemplate;

/** An application that uses the library through a proxy. Its checks go around the proxy. */
final class Orders {
  static final String URL = System.getenv("JDBC_URL") + "&currentSchema=public";
  private static final DataSource DIRECT = new DriverManagerDataSource(URL);

  final TxsvcTemplate txsvc;
  final TransactionTemplate transaction;

  private final TxsvcInbox inbox;
  private final JdbcTemplate jdbc;
  private final String group = UUID.randomUUID().toString();

  Orders(DataSource proxy) {
    txsvc = new TxsvcTemplate(proxy);
    transaction = new TransactionTemplate(new JdbcTransactionManager(proxy));
    inbox = new TxsvcInbox(proxy);
    jdbc = new JdbcTemplate(proxy);
  }

  static void startWithEmptyTables() {
    new ResourceDatabasePopulator(
            new ClassPathResource("txsvc/schema.sql"), new ClassPathResource("txsvc/inbox.sql"))
        .execute(DIRECT);

    new JdbcTemplate(DIRECT)
        .execute(
            "create table if not exists purchase (id text primary key); truncate purchase;"
                + " select txsvc.declare_topic('orders'), txsvc.clear_messages()");
  }

  static List<String> purchases() {
    return new JdbcTemplate(DIRECT).queryForList("select id from purchase", String.class);
  }

  static List<String> messages() {
    String sql = "select concat_ws(' ', convert_from(body, 'UTF8'), tag, keys) from txsvc.unsent";
    return new JdbcTemplate(DIRECT).queryForList(sql, String.class);
  }

  void save(String id) {
    jdbc.update("insert into purchase (id) values (?)", id);
  }

  void publish(String id) {
    txsvc.publish("orders:placed", MessageBuilder.withPayload(id).setHeader("KEYS", id).build());
  }

  void commit(Runnable work) {
    transaction.executeWithoutResult(status -> work.run());
  }

  boolean receive(String id, TxsvcInbox.Work work) {
    Message<String> message =
        MessageBuilder.withPayload("x")
            .setHeader("rocketmq_TOPIC", "orders")
            .setHeader("rocketmq_MESSAGE_ID", id)
            .build();

    return inbox.once(group, message, work);
  }
}
