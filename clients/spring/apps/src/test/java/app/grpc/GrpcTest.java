package app.grpc;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.github.txsvc.spring.TxsvcInbox;
import io.github.txsvc.spring.TxsvcTemplate;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.core.RocketMQClientTemplate;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.support.TransactionTemplate;

/** Uses the gRPC starter beside the library, with a proxy and a running txsvc. */
@SpringBootTest(
    properties = {
      "spring.datasource.url=${SERVED_JDBC_URL}",
      "spring.flyway.enabled=false",
      "rocketmq.producer.endpoints=${PROXY}",
      "rocketmq.producer.ssl-enabled=false",
      "rocketmq.producer.request-timeout=30",
      "rocketmq.simple-consumer.endpoints=${PROXY}",
      "rocketmq.simple-consumer.ssl-enabled=false",
      "rocketmq.simple-consumer.request-timeout=30",
      "rocketmq.simple-consumer.consumer-group=app",
      "rocketmq.simple-consumer.topic=orders",
      "rocketmq.simple-consumer.tag=*",
      "rocketmq.simple-consumer.filter-expression-type=tag"
    })
class GrpcTest {
  @Autowired RocketMQClientTemplate rocketmq;
  @Autowired TxsvcTemplate txsvc;
  @Autowired TxsvcInbox inbox;
  @Autowired TransactionTemplate transaction;
  @Autowired JdbcTemplate jdbc;

  private final String tag = UUID.randomUUID().toString();
  private final Map<String, MessageView> received = new HashMap<>();

  @Test
  void bothSendTheSameAndTheInboxKnowsCopies() {
    Map<String, Object> order = new HashMap<>();
    order.put("at", LocalDate.of(2026, 1, 2));

    final String direct =
        rocketmq.syncSendNormalMessage("orders:" + tag, order).getMessageId().toString();
    String published = transaction.execute(status -> txsvc.publish("orders:" + tag, order));
    MessageView view = receive(published);

    assertThat(textOf(view)).isEqualTo("{\"at\":\"2026-01-02\"}");
    assertThat(textOf(receive(direct))).isEqualTo(textOf(view));

    assertThat(firstTime(view)).isTrue();
    assertThat(firstTime(view)).isFalse();
    String stored = "select topic || ' ' || message_id from txsvc_inbox.messages";
    assertThat(jdbc.queryForList(stored, String.class))
        .contains("orders " + published)
        .doesNotContain("orders " + published + "#");

    List<Object> got = new ArrayList<>();
    inbox.once("app", receive(direct), Map.class, got::add);
    inbox.once("app", receive(direct), Map.class, got::add);
    assertThat(got).containsExactly(Collections.singletonMap("at", "2026-01-02"));

    Object copied = MessageBuilder.withPayload("{}").copyHeaders(view.getProperties()).build();
    String derived = transaction.execute(status -> txsvc.publish("orders:" + tag, copied));
    assertThat(firstTime(receive(derived))).isTrue();
  }

  private Boolean firstTime(MessageView view) {
    return transaction.execute(status -> inbox.firstTime("app", view));
  }

  private MessageView receive(String id) {
    await()
        .atMost(Duration.ofMinutes(2))
        .until(
            () -> {
              if (!received.containsKey(id)) {
                for (MessageView view : rocketmq.receive(16, Duration.ofMinutes(5))) {
                  received.put(view.getMessageId().toString(), view);
                }
              }
              return received.containsKey(id);
            });

    return received.get(id);
  }

  private static String textOf(MessageView view) {
    return StandardCharsets.UTF_8.decode(view.getBody()).toString();
  }
}
