package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.github.txsvc.spring.TxsvcTemplate;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.support.TransactionTemplate;

/** Runs the steps of docs/java.md under traffic, there and back. */
@SpringBootTest
class SwitchTest {
  private static final int CUSTOMERS = 3;
  private static final int SENDERS = 6;
  private static final int MESSAGES_PER_STEP = 100;

  @Autowired RocketMQTemplate rocketmq;
  @Autowired TxsvcTemplate txsvc;
  @Autowired TransactionTemplate transaction;
  @Autowired JdbcTemplate jdbc;
  @Autowired Shop.OrderInbox orders;

  private final AtomicBoolean running = new AtomicBoolean(true);

  @Test
  void nothingIsLostDoubledOrOutOfOrder() throws Exception {
    jdbc.execute("create table numbers (customer text primary key, n int)");
    jdbc.execute(System.getenv("SQL_PREPARE"));

    ExecutorService pods = Executors.newFixedThreadPool(SENDERS);
    final List<Future<?>> senders =
        IntStream.range(0, SENDERS).<Future<?>>mapToObj(n -> pods.submit(() -> work(n))).toList();
    try {
      awaitTraffic(false);
      for (int round = 0; round < 3; round++) {
        jdbc.execute(System.getenv("SQL_SWITCH"));
        awaitTraffic(true);
        jdbc.execute(System.getenv("SQL_BACK"));
        awaitTraffic(false);
      }
    } finally {
      running.set(false);
      pods.shutdown();
    }
    for (Future<?> sender : senders) {
      sender.get();
    }

    int total = jdbc.queryForObject("select sum(n) from numbers", Integer.class);
    List<MessageExt> got = orders.awaitTag("placed", total);
    assertThat(got).hasSize(total);

    Map<String, Integer> last = new HashMap<>();
    for (MessageExt message : got) {
      String[] parts = Shop.textOf(message).split(" ");
      assertThat(Integer.valueOf(parts[1])).isEqualTo(last.merge(parts[0], 1, Integer::sum));
    }
  }

  private void awaitTraffic(boolean throughTxsvc) {
    Supplier<Long> count =
        () ->
            orders.withTag("placed").stream()
                .filter(m -> m.getProperties().containsKey("TX_ID") == throughTxsvc)
                .count();

    long before = count.get();
    await().atMost(Shop.PATIENCE).until(() -> count.get() >= before + MESSAGES_PER_STEP);
  }

  private void work(int sender) {
    while (running.get()) {
      transaction.executeWithoutResult(status -> place("customer-" + sender % CUSTOMERS));
    }
  }

  private void place(String customer) {
    String next =
        "insert into numbers values (?, 1) on conflict (customer)"
            + " do update set n = numbers.n + 1 returning customer || ' ' || n";
    String order = jdbc.queryForObject(next, String.class, customer);
    var message = MessageBuilder.withPayload(order).setHeader("KEYS", "of-" + customer).build();

    if (jdbc.queryForObject("select * from cutover.use_txsvc", Boolean.class)) {
      txsvc.publish("orders:placed", message, customer);
    } else {
      rocketmq.syncSendOrderly("orders:placed", message, customer);
    }
  }
}
