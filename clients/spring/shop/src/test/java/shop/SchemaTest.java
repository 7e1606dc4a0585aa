package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.txsvc.spring.TxsvcInbox;
import io.github.txsvc.spring.TxsvcTemplate;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.data.jpa.test.autoconfigure.DataJpaTest;
import org.springframework.boot.jdbc.test.autoconfigure.AutoConfigureTestDatabase;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.init.ResourceDatabasePopulator;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;

/** A build that has only PostgreSQL and the library's jar. Its database starts with an inbox. */
@DataJpaTest(
    properties = {
      "spring.datasource.url=${EMPTY_JDBC_URL}",
      "spring.sql.init.schema-locations=classpath:txsvc/inbox.sql"
    },
    showSql = false)
@AutoConfigureTestDatabase(replace = AutoConfigureTestDatabase.Replace.NONE)
class SchemaTest {
  @Autowired TxsvcTemplate txsvc;
  @Autowired TxsvcInbox inbox;
  @Autowired DataSource dataSource;
  @Autowired JdbcTemplate jdbc;

  @Test
  void inboxNeedsNothingElse() {
    assertThat(inbox.firstTime("g", InboxTest.message("orders", "AB", null))).isTrue();
    assertThatThrownBy(this::publish).hasMessageContaining("the schema txsvc is missing");
  }

  @Test
  void springLoadsTheSchema() {
    new ResourceDatabasePopulator(new ClassPathResource("txsvc/schema.sql")).execute(dataSource);
    jdbc.execute("select txsvc.declare_topic('orders')");
    publish();

    String unsent = "select concat_ws(' ', tag, keys, properties ->> 'shop') from txsvc.unsent";
    assertThat(jdbc.queryForList(unsent, String.class)).containsExactly("paid {order-1} 7");
  }

  private void publish() {
    Message<String> message =
        MessageBuilder.withPayload("x").setHeader("KEYS", "order-1").setHeader("shop", 7).build();
    txsvc.publish("orders:paid", message);
  }
}
