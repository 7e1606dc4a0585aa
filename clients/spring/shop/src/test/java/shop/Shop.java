package shop;

import static org.awaitility.Awaitility.await;

import brave.Tracing;
import brave.handler.SpanHandler;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.brave.bridge.BraveCurrentTraceContext;
import io.micrometer.tracing.brave.bridge.BraveTracer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.ConsumeMode;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQPushConsumerLifecycleListener;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.stereotype.Service;

/** An application whose listeners know nothing of txsvc. */
@SpringBootApplication
class Shop {
  static final Duration PATIENCE = Duration.ofMinutes(2);

  @Bean
  Tracer tracer() {
    Tracing brave = Tracing.newBuilder().addSpanHandler(new SpanHandler() {}).build();
    return new BraveTracer(
        brave.tracer(), new BraveCurrentTraceContext(brave.currentTraceContext()));
  }

  /** Remembers the messages of a topic, in the order of each queue. */
  static class Inbox
      implements RocketMQListener<MessageExt>, RocketMQPushConsumerLifecycleListener {
    private final Queue<MessageExt> messages = new ConcurrentLinkedQueue<>();

    /** By default, a new group skips what arrives while it looks for the ends of its queues. */
    @Override
    public void prepareStart(DefaultMQPushConsumer consumer) {
      consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
    }

    @Override
    public void onMessage(MessageExt message) {
      messages.add(message);
    }

    List<MessageExt> withTag(String tag) {
      return messages.stream().filter(m -> Objects.equals(m.getTags(), tag)).toList();
    }

    List<MessageExt> awaitTag(String tag, int count) {
      return await().atMost(PATIENCE).until(() -> withTag(tag), got -> got.size() >= count);
    }
  }

  @Service
  @RocketMQMessageListener(topic = "orders", consumerGroup = "a", consumeMode = ConsumeMode.ORDERLY)
  static class OrderInbox extends Inbox {}

  @Service
  @RocketMQMessageListener(topic = "accounts", consumerGroup = "b")
  static class AccountInbox extends Inbox {}

  static String textOf(MessageExt message) {
    return new String(message.getBody(), StandardCharsets.UTF_8);
  }
}
