package proxies;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/**
 * Uses the proxy of Seata's AT mode. The tests bind a global transaction as Seata's interceptors
 * do, and need no coordinator, because no branch may commit.
 */
class SeataTest {
  private static final String REFUSAL = "a global transaction of Seata is running";

  private Orders orders;

  @BeforeEach
  void startWithEmptyTables() {
    Orders.startWithEmptyTables();

    DriverManagerDataSource direct = new DriverManagerDataSource(Orders.URL);
    new JdbcTemplate(direct).execute("create table if not exists undo_log (id int)");
    orders = new Orders(new DataSourceProxy(direct));
  }

  @AfterEach
  void leaveTheGlobalTransaction() {
    RootContext.unbind();
  }

  @Test
  void localTransactionsWork() {
    orders.commit(() -> orders.publish("o-1"));
    assertThat(orders.receive("o-1", () -> orders.save("o-1"))).isTrue();
    assertThat(orders.receive("o-1", () -> orders.save("o-1"))).isFalse();

    assertThat(Orders.messages()).containsExactly("o-1 placed {o-1}");
    assertThat(Orders.purchases()).containsExactly("o-1");
  }

  @Test
  void globalTransactionIsRefused() {
    RootContext.bind("coordinator:1");

    List<Runnable> calls =
        Arrays.asList(
            () -> orders.publish("o-1"),
            () -> orders.txsvc.schedule("orders", "x", "k", Duration.ofHours(1), null),
            () -> orders.txsvc.cancel("c"),
            () -> orders.receive("o-1", () -> {}),
            () -> catchThrowable(() -> orders.publish("o-1")));
    for (Runnable call : calls) {
      assertThatThrownBy(() -> orders.commit(call)).hasMessageContaining(REFUSAL);
    }

    RootContext.unbind();
    assertThat(Orders.messages()).isEmpty();
    assertThat(orders.receive("o-1", () -> {})).isTrue();
  }

  /** The call leaves the global transaction, but its local transaction becomes a branch. */
  @Test
  void callInBranchIsRefused() {
    Runnable publish = () -> orders.publish("o-1");
    Runnable saveGlobally =
        () -> {
          RootContext.bind("coordinator:1");
          orders.save("o-1");
          RootContext.unbind();
        };

    for (List<Runnable> steps :
        Arrays.asList(Arrays.asList(saveGlobally, publish), Arrays.asList(publish, saveGlobally))) {
      assertThatThrownBy(() -> orders.commit(() -> steps.forEach(Runnable::run)))
          .hasMessageContaining(REFUSAL);
    }

    assertThat(Orders.messages()).isEmpty();
  }
}
