package app;

import static org.assertj.core.api.Assertions.assertThat;

import app.App.Shop;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.jdbc.core.JdbcTemplate;

@SpringBootTest(properties = "spring.flyway.locations=classpath:db/migration,classpath:txsvc")
class ShopTest {
  @Autowired Shop shop;
  @Autowired JdbcTemplate jdbc;

  @BeforeEach
  void startWithoutMessages() {
    jdbc.execute("select txsvc.declare_topic('orders'), txsvc.clear_messages()");
  }

  @Test
  void publishesTheOrder() {
    shop.place("order-1", "customer-7");

    String bodies = "select convert_from(body, 'UTF8') from txsvc.unsent where tag = 'placed'";
    assertThat(jdbc.queryForList(bodies, String.class)).containsExactly("order-1");
  }
}
