package io.github.txsvc.spring;

import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.RocketMQUtil;
import org.springframework.messaging.Message;
import org.springframework.messaging.converter.MessageConverter;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.util.Assert;
import org.springframework.util.StringUtils;

/** Converts a payload with the code of RocketMQTemplate. It has no producer, and sends nothing. */
final class Converter extends RocketMQTemplate {
  /** A message as txsvc takes it. The tag, the keys and the trace context may be null. */
  record Converted(
      String topic,
      byte[] body,
      String tag,
      String[] keys,
      Map<String, String> properties,
      String traceparent) {}

  Converter(MessageConverter converter, String charset) {
    setMessageConverter(converter);
    setCharset(charset);
  }

  Converted convert(String destination, Object payload) {
    Assert.hasLength(destination, "txsvc: the destination must be \"topic\" or \"topic:tag\"");
    Assert.notNull(payload, "txsvc: the payload must not be null");
    Assert.isTrue(!isBatch(payload), "txsvc: publish each message of a batch by itself");

    Message<?> given =
        payload instanceof Message<?> whole ? whole : MessageBuilder.withPayload(payload).build();
    Message<?> encoded = doConvert(given.getPayload(), given.getHeaders(), null);
    org.apache.rocketmq.common.message.Message message =
        RocketMQUtil.convertToRocketMessage(
            getMessageConverter(), getCharset(), destination, encoded);

    Assert.notNull(message, "txsvc: the payload must not be empty");
    Assert.isTrue(message.getFlag() == 0, "txsvc: the header FLAG is not supported");

    Map<String, String> properties = new HashMap<>(message.getProperties());
    properties.remove(MessageConst.PROPERTY_WAIT_STORE_MSG_OK);
    String tag = properties.remove(MessageConst.PROPERTY_TAGS);
    String keys = properties.remove(MessageConst.PROPERTY_KEYS);
    String traceparent = properties.remove("traceparent");

    return new Converted(
        message.getTopic(), message.getBody(), tag, split(keys), properties, traceparent);
  }

  private static boolean isBatch(Object payload) {
    return payload instanceof Collection<?> items
        && items.stream().anyMatch(Message.class::isInstance);
  }

  private static String[] split(String keys) {
    return keys == null ? null : StringUtils.tokenizeToStringArray(keys, " ", false, true);
  }
}
