package app.released;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.txsvc.spring.TxsvcAutoConfiguration;
import io.github.txsvc.spring.TxsvcTemplate;
import java.time.Duration;
import java.time.Instant;
import javax.sql.DataSource;
import org.apache.rocketmq.spring.support.RocketMQMessageConverter;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Transactional;

/** Is compiled against a released jar, and runs with today's. */
@SpringBootTest
@ImportAutoConfiguration(TxsvcAutoConfiguration.class)
@Transactional
class ReleasedTest {
  @Autowired DataSource dataSource;
  @Autowired JdbcTemplate jdbc;

  @Test
  void eachMethodWorks() {
    TxsvcTemplate txsvc =
        new TxsvcTemplate(
            dataSource, new RocketMQMessageConverter().getMessageConverter(), "UTF-8");

    final String any = txsvc.publish("audit", "x");
    final String keyed = txsvc.publish("audit", "x", "k");
    txsvc.schedule("audit", "x", "k", Duration.ofHours(1), "kept");
    txsvc.schedule("audit", "x", "k", Instant.now().plusSeconds(60), "cancelled");

    assertThat(txsvc.cancel("cancelled")).isTrue();
    assertThat(jdbc.queryForList("select id from txsvc.unsent", String.class))
        .containsExactlyInAnyOrder(any, keyed, "kept");
  }
}
