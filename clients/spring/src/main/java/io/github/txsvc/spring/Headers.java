package io.github.txsvc.spring;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.springframework.util.Assert;
import org.springframework.util.ObjectUtils;
import org.springframework.util.StringUtils;

/** Turns the headers of a Spring message into keys and properties, as RocketMQTemplate does. */
final class Headers {
  /** The headers that ask RocketMQ for a later delivery. */
  private static final Set<String> DELAYS =
      names(
          "DELAY ROCKET_DELAY TIMER_DELAY_LEVEL TIMER_DELAY_MS TIMER_DELAY_SEC TIMER_DELIVER_MS"
              + " __STARTDELIVERTIME");

  /** The headers that RocketMQTemplate drops, or passes in another way. */
  private static final Set<String> SYSTEM =
      names(
          "1ST_POP_TIME ARRIVE_TIME BORN_TIMESTAMP BUYER_ID CLUSTER CONSUME_START_TIME"
              + " CORRECTION_FLAG CORRELATION_ID DLQ_ORIGIN_MESSAGE_ID DLQ_ORIGIN_TOPIC DUP_INFO"
              + " EXTEND_UNIQ_INFO FLAG INNER_MULTI_QUEUE_OFFSET INSTANCE_ID KEYS MAX_OFFSET"
              + " MAX_RECONSUME_TIMES MIN_OFFSET MQ2_FLAG MSG_REGION MSG_TYPE ORIGIN_MESSAGE_ID"
              + " PGROUP POP_CK POP_CK_OFFSET PUSH_REPLY_TIME REAL_QID REAL_TOPIC RECONSUME_TIME"
              + " REPLY_TO_CLIENT RETRY_TOPIC TAGS TIMER_DEL_UNIQKEY TIMER_DEQUEUE_MS"
              + " TIMER_ENQUEUE_MS TIMER_OUT_MS TIMER_ROLL_TIMES TRACE_ON TRANSFER_FLAG TRAN_MSG"
              + " TRAN_PREPARED_QUEUE_OFFSET TTL UNIQ_KEY WAIT WAIT_STORE_MSG_OK __BORNHOST"
              + " __CRC32#");

  /** The further properties that txsvc, a broker or a proxy adds to a message. */
  private static final Set<String> ADDED =
      names(
          "TX_ID TX_KIND TX_PARENT SHARDING_KEY CHECK_IMMUNITY_TIME_IN_SECONDS E_T INNER_BASE"
              + " INNER_MULTI_DISPATCH INNER_NUM ORIGIN_GROUP PROPERTY_FORWARD_QUEUE_ID"
              + " PROPERTY_MESSAGE_TYPE REDIRECT TIMER_ENGINE_TYPE TIMER_ROLL_LABEL TRACE_CONTEXT"
              + " TRANSACTION_CHECK_TIMES TRANS_OFFSET _SYS_MSG_PRIORITY_ __LITE_TOPIC"
              + " __RMQ.TRANSIENT.GROUP_SYS_FLAG __RMQ.TRANSIENT.TOPIC_SYS_FLAG __SHARDINGKEY"
              + " __transactionId__");

  /** The headers in which rocketmq-spring and Spring Cloud Stream describe a received message. */
  private static final Set<String> ENVELOPE =
      names(
          "rocketmq_BORN_HOST rocketmq_BORN_TIMESTAMP rocketmq_DELAY rocketmq_FLAG rocketmq_KEYS"
              + " rocketmq_MESSAGE_ID rocketmq_QUEUE_ID rocketmq_SYS_FLAG rocketmq_TAGS"
              + " rocketmq_TOPIC rocketmq_TRANSACTION_ID rocketmq_WAIT ROCKET_KEYS ROCKET_TAGS"
              + " ROCKET_MQ_BORN_HOST ROCKET_MQ_BORN_TIMESTAMP ROCKET_MQ_FLAG ROCKET_MQ_MESSAGE_ID"
              + " ROCKET_MQ_QUEUE_ID ROCKET_MQ_SYS_FLAG ROCKET_MQ_TOPIC ROCKET_MQ_TRANSACTION_ID");

  private final Map<String, Object> headers;

  Headers(Map<String, Object> headers) {
    this.headers = headers;
  }

  /** Returns the keys, separated by spaces, or null. The id of a received message is left out. */
  String keys() {
    Object given = headers.get("KEYS");
    if (ObjectUtils.isEmpty(given)) {
      given = headers.get("rocketmq_KEYS");
    }
    if (ObjectUtils.isEmpty(given)) {
      return null;
    }

    String[] all = StringUtils.tokenizeToStringArray(given.toString(), " ", false, true);
    List<String> keys = new ArrayList<>(Arrays.asList(all));
    if (!headers.containsKey("KEYS") || headers.containsKey("UNIQ_KEY")) { // they were copied
      keys.remove(Objects.toString(headers.get("TX_ID"), ""));
    }

    return String.join(" ", keys);
  }

  /** Returns the user properties. */
  Map<String, String> properties() {
    boolean received = hasEnvelope();

    Map<String, String> properties = new HashMap<>();
    for (Map.Entry<String, Object> header : headers.entrySet()) {
      String name = header.getKey();
      boolean reserved = SYSTEM.contains(name) || ADDED.contains(name) || DELAYS.contains(name);
      if (reserved || (received && ENVELOPE.contains(name))) {
        continue;
      }

      String value = String.valueOf(header.getValue());
      Assert.isTrue(!value.trim().isEmpty(), () -> "txsvc: the header " + name + " is blank");
      properties.put(name, value);
    }

    return properties;
  }

  /** Reports whether the headers were copied from a received message. */
  boolean wereCopied() {
    return hasEnvelope() || headers.containsKey("UNIQ_KEY");
  }

  private boolean hasEnvelope() {
    return headers.containsKey("rocketmq_MESSAGE_ID")
        || headers.containsKey("ROCKET_MQ_MESSAGE_ID");
  }

  /** Returns the names of the headers that ask for a delay. */
  List<String> delays() {
    List<String> found = new ArrayList<>();
    for (String name : DELAYS) {
      if (!Objects.toString(headers.get(name), "0").equals("0")) {
        found.add(name);
      }
    }

    return found;
  }

  /** Reports whether RocketMQTemplate would set the message's flag. */
  boolean hasFlag() {
    try {
      return Integer.parseInt(Objects.toString(headers.get("FLAG"), "0")) != 0;
    } catch (NumberFormatException ignored) {
      return false;
    }
  }

  private static Set<String> names(String list) {
    return new HashSet<>(Arrays.asList(list.split(" ")));
  }
}
