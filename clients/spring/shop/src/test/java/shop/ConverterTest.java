package shop;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.txsvc.spring.TxsvcAutoConfiguration;
import io.github.txsvc.spring.TxsvcTemplate;
import javax.sql.DataSource;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.RocketMQMessageConverter;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.messaging.converter.MessageConverter;
import org.springframework.messaging.converter.SimpleMessageConverter;
import org.springframework.transaction.support.TransactionTemplate;

/** The library converts payloads as the application has configured its starter. */
class ConverterTest {
  private final DataSource dataSource = new DriverManagerDataSource(System.getenv("JDBC_URL"));

  @Test
  void takesConverterAndCharsetOfTheTemplate() {
    RocketMQTemplate template = new RocketMQTemplate();
    template.setMessageConverter(new SimpleMessageConverter());
    template.setCharset("GBK");

    assertStored(
        application().withBean("rocketMQTemplate", RocketMQTemplate.class, () -> template),
        "b2e8 text/plain");
  }

  @Test
  void takesTheConverterBeanWithoutTemplate() {
    RocketMQMessageConverter own =
        new RocketMQMessageConverter() {
          @Override
          public MessageConverter getMessageConverter() {
            return new SimpleMessageConverter();
          }
        };

    assertStored(application(), "e88cb6 text/plain;charset=UTF-8");
    assertStored(
        application().withBean(RocketMQMessageConverter.class, () -> own), "e88cb6 text/plain");
  }

  private ApplicationContextRunner application() {
    return new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(TxsvcAutoConfiguration.class))
        .withBean(DataSource.class, () -> dataSource);
  }

  private void assertStored(ApplicationContextRunner application, String want) {
    application.run(
        context -> assertThat(publish(context.getBean(TxsvcTemplate.class))).isEqualTo(want));
  }

  /** Returns the stored body and content type of a message, and rolls back. */
  private String publish(TxsvcTemplate txsvc) {
    String sql =
        "select encode(body, 'hex') || ' ' || (properties ->> 'contentType')"
            + " from txsvc.unsent where id = ?";

    return new TransactionTemplate(new JdbcTransactionManager(dataSource))
        .execute(
            status -> {
              status.setRollbackOnly();
              String id = txsvc.publish("orders", "茶");
              return new JdbcTemplate(dataSource).queryForObject(sql, String.class, id);
            });
  }
}
