package proxies;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Uses ShardingSphere's driver inside a pool, as Spring Boot does. */
class ShardingSphereTest {
  private static final String SPLITTING =
      "- !READWRITE_SPLITTING\n"
          + "  dataSourceGroups: {shop: {writeDataSourceName: a, readDataSourceNames: [b]}}\n";

  @TempDir Path dir;

  private final HikariDataSource pool = new HikariDataSource();

  @BeforeEach
  void startWithEmptyTables() {
    Orders.startWithEmptyTables();
  }

  @AfterEach
  void closePool() {
    pool.close();
  }

  @Test
  void publishesInOneDatabase() throws IOException {
    Orders orders = open(false, "");

    orders.commit(
        () -> {
          orders.publish("o-1");
          orders.save("o-1");
          orders.txsvc.publishAll("orders", Arrays.asList("x", "y"));
          orders.txsvc.schedule("orders", "later", "k", Duration.ofHours(1), null);
          orders.txsvc.schedule("orders", "never", "k", Instant.now().plusSeconds(600), "c");
        });
    orders.commit(() -> assertThat(orders.txsvc.cancel("c")).isTrue());

    orders.transaction.executeWithoutResult(
        status -> {
          orders.save("o-2");
          orders.publish("o-2");
          status.setRollbackOnly();
        });
    for (String topic : Arrays.asList("ordrs", "")) {
      Runnable careless =
          () -> {
            orders.save("o-3");
            catchThrowable(() -> orders.txsvc.publish(topic, "x"));
          };
      assertThatThrownBy(() -> orders.commit(careless)).hasMessageContaining("cannot commit");
    }

    assertThat(Orders.purchases()).containsExactly("o-1");
    assertThat(Orders.messages()).containsExactlyInAnyOrder("o-1 placed {o-1}", "x", "y", "later");
  }

  @Test
  void receivesInOneDatabase() throws IOException {
    Orders orders = open(false, "");

    for (int n = 0; n < 20; n++) {
      String id = "o-" + n;
      assertThatThrownBy(() -> orders.receive(id, () -> orders.save("\0"))).isNotNull();
      assertThat(orders.receive(id, () -> orders.save(id))).isTrue();
      assertThat(orders.receive(id, () -> orders.save(id))).isFalse();
    }

    assertThat(Orders.purchases()).hasSize(20);
  }

  @ParameterizedTest
  @ValueSource(strings = {"", SPLITTING})
  void severalDatabasesAreRefused(String rules) throws IOException {
    Orders orders = open(true, rules);

    assertThatThrownBy(() -> orders.commit(() -> orders.publish("o-1")))
        .hasMessageContaining("ShardingSphere has several databases");
    assertThatThrownBy(() -> orders.receive("o-1", () -> orders.save("o-1")))
        .hasMessageContaining("ShardingSphere has several databases");

    assertThat(Orders.purchases()).isEmpty();
    assertThat(Orders.messages()).isEmpty();
  }

  private Orders open(boolean withSecond, String rules) throws IOException {
    String yaml =
        "dataSources:\n"
            + source("a", Orders.URL)
            + (withSecond ? source("b", System.getenv("SECOND_JDBC_URL")) : "")
            + "rules:\n"
            + rules
            + "- !SINGLE\n"
            + "  tables: ['"
            + (rules.isEmpty() ? "a" : "shop")
            + ".public.purchase']\n";
    Path file = Files.write(dir.resolve("sharding.yaml"), yaml.getBytes(StandardCharsets.UTF_8));

    pool.setDriverClassName("org.apache.shardingsphere.driver.ShardingSphereDriver");
    pool.setJdbcUrl("jdbc:shardingsphere:absolutepath:" + file);
    pool.setMaximumPoolSize(2);

    return new Orders(pool);
  }

  private static String source(String name, String url) {
    return String.format(
        "  %s: {dataSourceClassName: %s, jdbcUrl: '%s', username: '%s', password: secret,"
            + " minimumIdle: 0, maximumPoolSize: 3}%n",
        name, HikariDataSource.class.getName(), url, url.replaceAll(".*user=(\\w+).*", "$1"));
  }
}
