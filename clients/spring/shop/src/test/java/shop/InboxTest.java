package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.alibaba.cloud.stream.binder.rocketmq.support.RocketMQMessageConverterSupport;
import io.github.txsvc.spring.TxsvcInbox;
import io.github.txsvc.spring.TxsvcTemplate;
import java.util.List;
import java.util.UUID;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.RocketMQUtil;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionTemplate;

@SpringBootTest
@ExtendWith(OutputCaptureExtension.class)
class InboxTest {
  @Autowired TxsvcInbox inbox;
  @Autowired TxsvcTemplate txsvc;
  @Autowired RocketMQTemplate rocketmq;
  @Autowired TransactionTemplate transaction;
  @Autowired JdbcTemplate jdbc;
  @Autowired Shop.OrderInbox orders;

  /** The group, and the tag of the test's first message. */
  private final String name = UUID.randomUUID().toString();

  @Test
  void allFormsOfOneMessageCountOnce() {
    MessageExt order = publishAndReceive(name, "order");

    transaction.executeWithoutResult(
        status -> {
          assertThat(inbox.firstTime(name, order)).isTrue();
          status.setRollbackOnly();
        });

    assertThat(firstTime(order)).isTrue();
    assertThat(firstTime(order)).isFalse();
    assertThat(firstTime(toSpring("starter", order))).isFalse();
    assertThat(firstTime(toSpring("stream", order))).isFalse();

    String rows = "select message_id from txsvc_inbox.messages where consumer_group = ?";
    assertThat(jdbc.queryForList(rows, String.class, name)).containsExactly(order.getMsgId());

    Boolean forOthers = transaction.execute(status -> inbox.firstTime(name + "-other", order));
    assertThat(forOthers).isTrue();
    assertThatThrownBy(() -> inbox.firstTime(name, order))
        .isInstanceOf(IllegalTransactionStateException.class);
  }

  @ParameterizedTest
  @CsvSource({
    "orders, %RETRY%GROUP, orders, false",
    "orders, %DLQ%GROUP, orders, false",
    "orders, %RETRY%prod%GROUP, prod%orders, false",
    "orders, orders, prod%orders, false", // a push consumer has restored the topic
    "prod%orders, %RETRY%GROUP, prod%orders, false",
    "orders, %RETRY%GROUP, invoices, true",
    "orders, invoices, orders, true", // a retry that was passed on
    "prod%orders, test%orders, , true"
  })
  void retryHasItsFirstTopic(String first, String second, String retryTopic, boolean isNew) {
    assertThat(firstTime(message(first, "AB", null))).isTrue();
    assertThat(firstTime(message(second.replace("GROUP", name), "AB", retryTopic)))
        .isEqualTo(isNew);
  }

  @Test
  void offsetIsNoId() {
    assertThat(firstTime(message("orders", null, null))).isTrue();
    assertThat(firstTime(message("orders", null, null))).isTrue();
  }

  @ParameterizedTest
  @ValueSource(strings = {"starter", "stream"})
  void derivedMessageIsNoCopy(String way, CapturedOutput output) throws Exception {
    Message<?> order = toSpring(way, publishAndReceive(name, "order"));
    assertThat(firstTime(order)).isTrue();

    String tag = name + "-derived";
    for (String body : List.of("invoice", "parcel")) {
      Message<String> derived =
          MessageBuilder.withPayload(body)
              .copyHeaders(order.getHeaders())
              .setHeader("TAGS", tag)
              .build();

      if (way.equals("starter")) {
        rocketmq.syncSend("orders:" + tag, derived);
      } else {
        rocketmq
            .getProducer()
            .send(RocketMQMessageConverterSupport.convertMessage2MQ("orders", derived));
      }
    }

    for (MessageExt derived : orders.awaitTag(tag, 2)) {
      assertThat(firstTime(toSpring(way, derived))).isTrue();
      assertThat(firstTime(derived)).isTrue();
      assertThat(firstTime(derived)).isFalse();
    }
    assertThat(output).containsOnlyOnce(name + " gets messages without an id of their own");
  }

  @ParameterizedTest
  @ValueSource(strings = {"starter", "stream"})
  void messageThatTheLibraryDerivesKeepsItsOwnId(String way) {
    Message<?> order = toSpring(way, publishAndReceive(name, "order"));
    Message<?> copied = MessageBuilder.withPayload("x").copyHeaders(order.getHeaders()).build();
    Message<?> invoice = toSpring(way, publishAndReceive(name + "-invoice", copied));

    assertThat(firstTime(order)).isTrue();
    assertThat(firstTime(invoice)).isTrue();
    assertThat(firstTime(invoice)).isFalse();
  }

  private MessageExt publishAndReceive(String tag, Object payload) {
    transaction.execute(status -> txsvc.publish("orders:" + tag, payload));
    return orders.awaitTag(tag, 1).get(0);
  }

  private Boolean firstTime(Object message) {
    return transaction.execute(status -> inbox.firstTime(name, message));
  }

  private static Message<?> toSpring(String way, MessageExt message) {
    return way.equals("starter")
        ? RocketMQUtil.convertToSpringMessage(message)
        : RocketMQMessageConverterSupport.convertMessage2Spring(message);
  }

  static MessageExt message(String topic, String id, String retryTopic) {
    MessageExt message = new MessageExt();
    message.setTopic(topic);
    message.setMsgId("offset in " + topic);
    MessageAccessor.putProperty(message, "UNIQ_KEY", id);
    MessageAccessor.putProperty(message, "RETRY_TOPIC", retryTopic);
    return message;
  }
}
