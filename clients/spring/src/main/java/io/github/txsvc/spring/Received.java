package io.github.txsvc.spring;

import java.util.Map;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.common.message.MessageExt;
import org.springframework.messaging.Message;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/** The topic and the id that all copies of a received message share. */
final class Received {
  private static final boolean HAS_CLASSIC_CLIENT =
      isPresent("org.apache.rocketmq.common.message.MessageExt");
  private static final boolean HAS_GRPC_CLIENT =
      isPresent("org.apache.rocketmq.client.apis.message.MessageView");

  /** The prefixes of the headers of rocketmq-spring and of Spring Cloud Stream. */
  private static final String[] PREFIXES = {"rocketmq_", "ROCKET_MQ_"};

  final String topic;

  /** The id is null if the message does not show an id of its own. */
  final String id;

  private Received(String topic, String id) {
    this.topic = topic;
    this.id = id;
  }

  static Received of(String group, Object message) {
    Assert.notNull(message, "txsvc: the message must not be null");

    if (HAS_CLASSIC_CLIENT && message instanceof MessageExt) {
      MessageExt classic = (MessageExt) message;
      String topic = firstTopic(group, classic.getTopic(), classic.getProperty("RETRY_TOPIC"));
      return new Received(topic, classic.getProperty("UNIQ_KEY")); // getMsgId can be an offset
    }

    if (HAS_GRPC_CLIENT && message instanceof MessageView) {
      MessageView view = (MessageView) message;
      return new Received(view.getTopic(), view.getMessageId().toString());
    }

    if (message instanceof Message) {
      return fromHeaders(((Message<?>) message).getHeaders());
    }

    throw new IllegalArgumentException(
        "txsvc: the inbox needs a MessageExt, a MessageView or a Spring Message, not a "
            + message.getClass().getName());
  }

  /** Returns the topic of the first delivery, also for a retry or a dead letter. */
  private static String firstTopic(String group, String topic, String retryTopic) {
    if (retryTopic == null || !(topic.startsWith("%RETRY%") || topic.startsWith("%DLQ%"))) {
      return topic;
    }

    // A client with a namespace removes it from the topic of the first delivery.
    String namespace = retryTopic.substring(0, retryTopic.indexOf('%') + 1);
    String fullGroup = topic.substring(topic.indexOf('%', 1) + 1);
    boolean hasNamespace = fullGroup.equals(namespace + group);

    return hasNamespace ? retryTopic.substring(namespace.length()) : retryTopic;
  }

  /**
   * Reads the headers that describe a received message. If the producer has copied these headers
   * from another message, they arrive as properties, and overwrite the true values. A property is
   * always a string, so the type of the queue's id shows whether that has happened.
   */
  private static Received fromHeaders(Map<String, Object> headers) {
    Received overwritten = null;
    Received withoutQueue = null; // as a test builds it

    for (String prefix : PREFIXES) {
      Object topic = headers.get(prefix + "TOPIC");
      Object id = headers.get(prefix + "MESSAGE_ID");
      if (topic == null || id == null) {
        continue;
      }

      Object queue = headers.get(prefix + "QUEUE_ID");
      if (queue instanceof Integer) {
        return new Received(topic.toString(), id.toString());
      } else if (queue == null) {
        withoutQueue = new Received(topic.toString(), id.toString());
      } else {
        overwritten = new Received(topic.toString(), null);
      }
    }

    Received found = overwritten == null ? withoutQueue : overwritten;
    Assert.notNull(found, "txsvc: the message lacks the headers of a received message");

    return found;
  }

  private static boolean isPresent(String className) {
    return ClassUtils.isPresent(className, Received.class.getClassLoader());
  }
}
