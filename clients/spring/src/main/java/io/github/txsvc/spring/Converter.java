package io.github.txsvc.spring;

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import java.nio.charset.Charset;
import java.util.Arrays;
import java.util.Collection;
import java.util.Map;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.messaging.Message;
import org.springframework.messaging.MessageHeaders;
import org.springframework.messaging.converter.ByteArrayMessageConverter;
import org.springframework.messaging.converter.CompositeMessageConverter;
import org.springframework.messaging.converter.MappingJackson2MessageConverter;
import org.springframework.messaging.converter.MessageConversionException;
import org.springframework.messaging.converter.MessageConverter;
import org.springframework.messaging.converter.StringMessageConverter;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.util.Assert;
import org.springframework.util.MimeTypeUtils;

/** Gives a payload the bytes and properties that RocketMQTemplate would send. */
final class Converter {
  private static final Log LOG = LogFactory.getLog(TxsvcTemplate.class);
  private static final ObjectMapper JSON = new ObjectMapper();

  /** A message as txsvc takes it. The keys and the trace context may be null. */
  static final class Converted {
    final byte[] body;
    final String keys; // separated by spaces
    final String properties; // a JSON object
    final String traceparent;

    private Converted(byte[] body, String keys, String properties, String traceparent) {
      this.body = body;
      this.keys = keys;
      this.properties = properties;
      this.traceparent = traceparent;
    }
  }

  private final MessageConverter converter;
  private final Charset charset;

  Converter(MessageConverter converter, String charset) {
    Assert.notNull(converter, "txsvc: the converter must not be null");
    this.converter = converter;
    this.charset = Charset.forName(charset);
  }

  /** Returns the equivalent of the converter that both RocketMQ starters have by default. */
  static MessageConverter standard() {
    ByteArrayMessageConverter bytes = new ByteArrayMessageConverter();
    bytes.setContentTypeResolver(null);

    MappingJackson2MessageConverter json = new MappingJackson2MessageConverter();
    json.getObjectMapper().disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS);
    json.getObjectMapper().registerModule(new JavaTimeModule());

    return new CompositeMessageConverter(Arrays.asList(bytes, new StringMessageConverter(), json));
  }

  /**
   * Converts a payload, or a Message. Without a header traceparent, it gets the given one.
   *
   * @param scheduled whether the call has a time of its own, which replaces any header for a delay
   */
  Converted convert(Object payload, String traceparent, boolean scheduled) {
    Assert.notNull(payload, "txsvc: the payload must not be null");
    Assert.isTrue(!isBatch(payload), "txsvc: pass a batch of messages to publishAll");

    Message<?> message = encode(payload);
    byte[] body = bodyOf(message);
    Assert.isTrue(body.length > 0, "txsvc: the payload must not be empty");

    Headers headers = new Headers(message.getHeaders());
    Assert.isTrue(!headers.hasFlag(), "txsvc: the header FLAG is not supported");
    if (!scheduled) {
      refuseDelays(headers);
    }

    Map<String, String> properties = headers.properties();
    String given = properties.remove("traceparent");

    return new Converted(
        body, headers.keys(), toJson(properties), given == null ? traceparent : given);
  }

  /** A received message has such headers after a retry or a delay, so copies only get a warning. */
  private static void refuseDelays(Headers headers) {
    for (String name : headers.delays()) {
      String advice = "txsvc: the header " + name + " has no effect; pass the delay to schedule";
      Assert.isTrue(headers.wereCopied(), advice);
      LOG.warn(advice);
    }
  }

  private Message<?> encode(Object payload) {
    Message<?> given =
        payload instanceof Message
            ? (Message<?>) payload
            : MessageBuilder.withPayload(payload).build();

    Message<?> encoded = converter.toMessage(given.getPayload(), given.getHeaders());
    if (encoded == null) {
      throw new MessageConversionException(
          "txsvc: no converter takes a payload of the type "
              + given.getPayload().getClass().getName()
              + " with the contentType "
              + given.getHeaders().get(MessageHeaders.CONTENT_TYPE));
    }

    return MessageBuilder.fromMessage(encoded)
        .setHeaderIfAbsent(MessageHeaders.CONTENT_TYPE, MimeTypeUtils.TEXT_PLAIN)
        .build();
  }

  private byte[] bodyOf(Message<?> message) {
    Object body = message.getPayload();
    if (body instanceof byte[]) {
      return (byte[]) body;
    }

    Object text = body instanceof String ? body : converter.fromMessage(message, body.getClass());
    Assert.isTrue(text instanceof String, "txsvc: the converter must return bytes or a string");

    return ((String) text).getBytes(charset);
  }

  private static boolean isBatch(Object payload) {
    return payload instanceof Collection
        && ((Collection<?>) payload).stream().anyMatch(Message.class::isInstance);
  }

  private static String toJson(Map<String, String> properties) {
    try {
      return JSON.writeValueAsString(properties);
    } catch (JsonProcessingException e) {
      throw new MessageConversionException("txsvc: cannot write the headers as JSON", e);
    }
  }
}
