package app.boot4;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.txsvc.spring.TxsvcTemplate;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.data.jpa.test.autoconfigure.DataJpaTest;
import org.springframework.boot.jdbc.test.autoconfigure.AutoConfigureTestDatabase;
import org.springframework.jdbc.core.JdbcTemplate;

@DataJpaTest
@AutoConfigureTestDatabase(replace = AutoConfigureTestDatabase.Replace.NONE)
class SliceTest {
  @Autowired TxsvcTemplate txsvc;
  @Autowired JdbcTemplate jdbc;

  @Test
  void needsNoImport() {
    String id = txsvc.publish("audit", "x");

    assertThat(jdbc.queryForList("select id from txsvc.unsent", String.class)).contains(id);
  }
}
