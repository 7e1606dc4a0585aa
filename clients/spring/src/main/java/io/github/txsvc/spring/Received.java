package io.github.txsvc.spring;

import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Arrays;
import java.util.Map;
import java.util.Objects;
import java.util.TreeSet;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.common.message.MessageExt;
import org.springframework.messaging.Message;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;

/** The parts that all copies of a received message share. */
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

  /** The digest tells apart messages with the same id. It is null if the id is enough. */
  final String digest;

  /** The body's bytes, or the payload of a Spring message. */
  final Object payload;

  private Received(String topic, String id, String digest, Object payload) {
    this.topic = topic;
    this.id = id;
    this.digest = digest;
    this.payload = payload;
  }

  static Received of(String group, Object message, Payloads payloads) {
    Assert.notNull(message, "txsvc: the message must not be null");

    if (HAS_CLASSIC_CLIENT && message instanceof MessageExt) {
      return fromClassic(group, (MessageExt) message);
    }
    if (HAS_GRPC_CLIENT && message instanceof MessageView) {
      return fromView(group, (MessageView) message);
    }
    if (message instanceof Message) {
      return fromSpring(group, (Message<?>) message, payloads);
    }

    throw new IllegalArgumentException(
        "txsvc: the inbox needs the received message, because a "
            + message.getClass().getName()
            + " has no message id. Implement RocketMQListener<MessageExt>, and call"
            + " once(group, message, type, work) to get the converted payload");
  }

  private static Received fromClassic(String group, MessageExt message) {
    String topic = firstTopic(group, message.getTopic(), message.getProperty("RETRY_TOPIC"));
    String id = message.getProperty("UNIQ_KEY"); // getMsgId can be an offset
    byte[] body = message.getBody() == null ? new byte[0] : message.getBody();

    boolean fromTxsvc = isFromTxsvc(id, message.getProperties());
    String digest = fromTxsvc ? null : digest(message.getTags(), message.getKeys(), body);

    return new Received(topic, id, digest, body);
  }

  private static Received fromView(String group, MessageView view) {
    String topic = firstTopic(group, view.getTopic(), view.getProperties().get("RETRY_TOPIC"));
    String id = view.getMessageId().toString();
    byte[] body = bytesOf(view.getBody());

    boolean fromTxsvc = isFromTxsvc(id, view.getProperties());
    String keys = String.join(" ", view.getKeys());
    String digest = fromTxsvc ? null : digest(view.getTag().orElse(null), keys, body);

    return new Received(topic, id, digest, body);
  }

  private static Received fromSpring(String group, Message<?> message, Payloads payloads) {
    Map<String, Object> headers = message.getHeaders();
    String prefix = prefixOf(headers);
    String topic =
        firstTopic(group, header(headers, prefix + "TOPIC"), header(headers, "RETRY_TOPIC"));

    boolean overwritten = isOverwritten(headers, prefix);
    String id = overwritten ? null : header(headers, prefix + "MESSAGE_ID");
    if (overwritten || isFromTxsvc(id, headers)) {
      return new Received(topic, id, null, message.getPayload());
    }

    String labelPrefix = prefix.equals("ROCKET_MQ_") ? "ROCKET_" : prefix;
    String tag = header(headers, labelPrefix + "TAGS");
    String keys = header(headers, labelPrefix + "KEYS");
    byte[] body = payloads.bytesOf(message.getPayload());
    String digest = body == null ? null : digest(tag, keys, body);

    return new Received(topic, id, digest, message.getPayload());
  }

  /**
   * Reports whether txsvc has made the id. TX_ID alone proves nothing, because producers copy the
   * properties of a received message into their own.
   */
  private static boolean isFromTxsvc(String id, Map<String, ?> properties) {
    return id != null
        && properties.containsKey("TX_ID")
        && id.equals(properties.get("__transactionId__"));
  }

  /** Computes the digest that the manual describes, so that all languages get the same one. */
  private static String digest(String tag, String keys, byte[] body) {
    String[] each = StringUtils.tokenizeToStringArray(keys, " ", false, true);
    String sortedKeys = String.join(" ", new TreeSet<>(Arrays.asList(each)));
    String labels = Objects.toString(tag, "") + "\n" + sortedKeys + "\n";

    try {
      MessageDigest sha256 = MessageDigest.getInstance("SHA-256");
      sha256.update(labels.getBytes(StandardCharsets.UTF_8));
      return String.format("%064x", new BigInteger(1, sha256.digest(body)));
    } catch (NoSuchAlgorithmException e) {
      throw new IllegalStateException("txsvc: this Java has no SHA-256", e);
    }
  }

  /** Reads a whole buffer, even if the listener has read it before. */
  private static byte[] bytesOf(ByteBuffer buffer) {
    ByteBuffer copy = buffer.duplicate();
    copy.rewind();

    byte[] bytes = new byte[copy.remaining()];
    copy.get(bytes);

    return bytes;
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

  /** Returns the prefix of the headers that describe a received message. */
  private static String prefixOf(Map<String, Object> headers) {
    String overwritten = null;
    String withoutQueue = null; // as a test builds it

    for (String prefix : PREFIXES) {
      if (headers.get(prefix + "TOPIC") == null || headers.get(prefix + "MESSAGE_ID") == null) {
        continue;
      }

      if (isOverwritten(headers, prefix)) {
        overwritten = prefix;
      } else if (headers.get(prefix + "QUEUE_ID") == null) {
        withoutQueue = prefix;
      } else {
        return prefix;
      }
    }

    String found = overwritten == null ? withoutQueue : overwritten;
    Assert.notNull(found, "txsvc: the message lacks the headers of a received message");

    return found;
  }

  /**
   * If the producer has copied the headers from another message, they arrive as properties, and
   * overwrite the true values. A property is always a string, so the type of the queue's id shows
   * whether that has happened.
   */
  private static boolean isOverwritten(Map<String, Object> headers, String prefix) {
    Object queue = headers.get(prefix + "QUEUE_ID");
    return queue != null && !(queue instanceof Integer);
  }

  private static String header(Map<String, Object> headers, String name) {
    return Objects.toString(headers.get(name), null);
  }

  private static boolean isPresent(String className) {
    return ClassUtils.isPresent(className, Received.class.getClassLoader());
  }
}
