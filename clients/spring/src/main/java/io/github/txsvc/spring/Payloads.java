package io.github.txsvc.spring;

import java.lang.reflect.Type;
import java.nio.charset.StandardCharsets;
import org.springframework.core.MethodParameter;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.ResolvableType;
import org.springframework.messaging.Message;
import org.springframework.messaging.converter.MessageConversionException;
import org.springframework.messaging.converter.MessageConverter;
import org.springframework.messaging.converter.SmartMessageConverter;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.util.ClassUtils;

/** Converts the body of a received message, as the listener container of rocketmq-spring does. */
final class Payloads {
  private final MessageConverter converter;

  Payloads(MessageConverter converter) {
    this.converter = converter;
  }

  /** Converts a body. The payload of a Spring message may have the type already. */
  @SuppressWarnings("unchecked")
  <T> T read(Object payload, Type type) {
    Class<?> raw = ClassUtils.resolvePrimitiveIfNecessary(ResolvableType.forType(type).toClass());
    if (!isBody(payload) && raw.isInstance(payload)) {
      return (T) payload;
    }

    byte[] body = bytesOf(payload);
    if (body == null) {
      throw cannotConvert(type, "the payload is a " + payload.getClass().getName());
    }
    if (raw == byte[].class) {
      return (T) body;
    }

    String text = new String(body, StandardCharsets.UTF_8);
    return (T) (raw == String.class ? text : convert(text, raw, type));
  }

  /** Returns a payload's bytes, or null if the converter cannot write a converted payload. */
  byte[] bytesOf(Object payload) {
    Object body = isBody(payload) ? payload : write(payload);
    if (body instanceof String) {
      return ((String) body).getBytes(StandardCharsets.UTF_8);
    }

    return body instanceof byte[] ? (byte[]) body : null;
  }

  private Object write(Object payload) {
    try {
      Message<?> written = converter.toMessage(payload, null);
      return written == null ? null : written.getPayload();
    } catch (MessageConversionException unwritable) {
      return null;
    }
  }

  private Object convert(String text, Class<?> raw, Type type) {
    Message<String> message = MessageBuilder.withPayload(text).build();

    Object payload;
    try {
      payload =
          type instanceof Class || !(converter instanceof SmartMessageConverter)
              ? converter.fromMessage(message, raw)
              : ((SmartMessageConverter) converter).fromMessage(message, raw, new Hint(type));
    } catch (RuntimeException failure) {
      // The failure is not attached, because its text quotes the body, and listeners log it.
      Throwable cause = NestedExceptionUtils.getMostSpecificCause(failure);
      throw cannotConvert(type, "the converter threw " + cause.getClass().getName());
    }

    if (payload == null) {
      throw cannotConvert(type, "the converter returned null");
    }

    return payload;
  }

  private static boolean isBody(Object payload) {
    return payload instanceof byte[] || payload instanceof String;
  }

  private static RuntimeException cannotConvert(Type type, String reason) {
    return new MessageConversionException(
        "txsvc: cannot convert the body to " + type.getTypeName() + "; " + reason);
  }

  /** Converters take a generic type only from a method's parameter, so this class imitates one. */
  private static final class Hint extends MethodParameter {
    private final Type type;

    Hint(Type type) {
      super(ClassUtils.getMethod(Object.class, "equals", Object.class), 0);
      this.type = type;
    }

    @Override
    public Type getGenericParameterType() {
      return type;
    }
  }
}
