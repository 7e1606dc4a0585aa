package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.txsvc.spring.TxsvcTemplate;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import javax.sql.DataSource;
import org.apache.rocketmq.spring.support.RocketMQMessageConverter;
import org.flywaydb.core.Flyway;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.support.TransactionTemplate;

/** A build that has only PostgreSQL and the library's jar. */
class SchemaTest {
  private final DataSource empty = new DriverManagerDataSource(System.getenv("EMPTY_JDBC_URL"));
  private final TransactionTemplate transaction =
      new TransactionTemplate(new JdbcTransactionManager(empty));
  private final TxsvcTemplate txsvc =
      new TxsvcTemplate(empty, new RocketMQMessageConverter().getMessageConverter(), "UTF-8");

  @Test
  void flywayInstallsTheSchema(@TempDir Path dir) throws IOException {
    assertThatThrownBy(this::publish).hasMessageContaining("the schema txsvc is missing");

    try (InputStream schema = TxsvcTemplate.class.getResourceAsStream("/txsvc/schema.sql")) {
      Files.copy(schema, dir.resolve("V1__txsvc.sql"));
    }
    Files.writeString(dir.resolve("V2__topics.sql"), "select txsvc.declare_topic('orders');");
    Flyway.configure().dataSource(empty).locations("filesystem:" + dir).load().migrate();
    publish();

    String unsent = "select concat_ws(' ', tag, keys, properties ->> 'shop') from txsvc.unsent";
    assertThat(new JdbcTemplate(empty).queryForList(unsent, String.class))
        .containsExactly("paid {order-1} 7");
  }

  private void publish() {
    Message<String> message =
        MessageBuilder.withPayload("x").setHeader("KEYS", "order-1").setHeader("shop", 7).build();
    transaction.execute(status -> txsvc.publish("orders:paid", message));
  }
}
