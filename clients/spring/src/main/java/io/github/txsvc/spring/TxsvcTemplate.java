package io.github.txsvc.spring;

import io.github.txsvc.spring.Converter.Converted;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.BeanFactoryAware;
import org.springframework.messaging.converter.MessageConverter;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/**
 * Publishes RocketMQ messages in the current database transaction. Consumers get a message if and
 * only if that transaction commits. The class is safe for concurrent use.
 *
 * <p>The arguments are those of RocketMQTemplate: a destination is {@code "topic"} or {@code
 * "topic:tag"}, and a payload is any object, or a Spring {@code Message} with headers. Each call
 * takes one round trip to the database.
 *
 * <p>Outside a transaction, each method throws {@code IllegalTransactionStateException}. If the
 * database refuses a message, the method throws a {@code DataAccessException} with the cause.
 *
 * <p>After any failed call, the commit throws, even if you have caught the call's exception. Only a
 * rollback to an earlier savepoint lets the transaction go on.
 */
public class TxsvcTemplate implements BeanFactoryAware {
  /**
   * Calls a function for each message, and returns the ids. The functions read the trace context
   * from a setting. PostgreSQL evaluates the arguments of concat in order, so the statement sets
   * the context, makes the call, and restores the setting. OFFSET 0 reads the setting before that.
   */
  private static final String FOR_EACH =
      "select concat("
          + " substr(set_config('txsvc.traceparent', coalesce(m.trace, s.trace), true), 1, 0),"
          + " %s(?::text, ?::text, m.body, tag => ?::text,"
          + " keys => string_to_array(m.labels, ' '), properties => m.properties::jsonb%s),"
          + " substr(set_config('txsvc.traceparent', s.trace, true), 1, 0))"
          + " from (select concat(current_setting('txsvc.traceparent', true)) as trace offset 0) s,"
          + " unnest(?::bytea[], ?::text[], ?::text[], ?::text[])"
          + " with ordinality as m (body, labels, properties, trace, place)"
          + " order by m.place";

  private static final String PUBLISH = String.format(FOR_EACH, "txsvc.publish", "");

  private static final String SCHEDULE =
      String.format(
          FOR_EACH,
          "txsvc.schedule",
          ", id => ?::text,"
              + " deliver_at => coalesce(?::timestamptz, clock_timestamp() + ?::interval)");

  private final Database database;
  private final PublishedKeys keys;
  private final Converter converter;
  private volatile Supplier<String> currentSpan = () -> null;

  /** Creates a template that converts payloads as RocketMQTemplate does by default. */
  public TxsvcTemplate(DataSource dataSource) {
    this(dataSource, Converter.standard(), "UTF-8");
  }

  /** Creates a template for the data source of the database with the schema txsvc. */
  public TxsvcTemplate(DataSource dataSource, MessageConverter converter, String charset) {
    this.database =
        new Database(
            dataSource,
            "txsvc: the schema txsvc is missing or old; run txsvc migrate up",
            "txsvc: the database role may not publish; see txsvc.grant_publish");
    this.keys = new PublishedKeys(database);
    this.converter = new Converter(converter, charset);
  }

  /** Lets messages carry the current span, if the application has a Micrometer tracer. */
  @Override
  public void setBeanFactory(BeanFactory beans) {
    if (ClassUtils.isPresent("io.micrometer.tracing.Tracer", Converter.class.getClassLoader())) {
      currentSpan = new CurrentSpan(beans);
    }
  }

  /** Publishes a message to any queue, like {@code syncSend}, and returns its id. */
  public String publish(String destination, Object payload) {
    return publish(destination, payload, anyKey());
  }

  /** Publishes a message to the queue of a key, like {@code syncSendOrderly}. Returns its id. */
  public String publish(String destination, Object payload, String hashKey) {
    return database.inTransaction(() -> callOnce(PUBLISH, destination, payload, hashKey));
  }

  /** Publishes messages to any one queue, like {@code syncSend}, and returns their ids. */
  public List<String> publishAll(String destination, Collection<?> messages) {
    return publishAll(destination, messages, anyKey());
  }

  /**
   * Publishes messages in their order to the queue of a key, and returns their ids.
   *
   * @param messages payloads, or Spring messages; the collection may be empty
   */
  public List<String> publishAll(String destination, Collection<?> messages, String hashKey) {
    return database.inTransaction(() -> call(PUBLISH, destination, messages, hashKey));
  }

  /**
   * Schedules a message after a delay, and returns its id.
   *
   * @param id your own id for {@link #cancel}, or null for a generated one
   */
  public String schedule(
      String destination, Object payload, String hashKey, Duration delay, String id) {
    return database.inTransaction(
        () -> {
          Assert.notNull(delay, "txsvc: the delay must not be null");
          return callOnce(SCHEDULE, destination, payload, hashKey, id, null, delay.toString());
        });
  }

  /**
   * Schedules a message for a time, and returns its id.
   *
   * @param id your own id for {@link #cancel}, or null for a generated one
   */
  public String schedule(
      String destination, Object payload, String hashKey, Instant time, String id) {
    return database.inTransaction(
        () -> {
          Assert.notNull(time, "txsvc: the time must not be null");
          OffsetDateTime utc = time.atOffset(ZoneOffset.UTC);
          return callOnce(SCHEDULE, destination, payload, hashKey, id, utc, null);
        });
  }

  /**
   * Cancels a scheduled message.
   *
   * @return true if the message will never be sent; this transaction can then use the id again
   */
  public boolean cancel(String id) {
    return database.inTransaction(
        () -> database.queryForObject("select txsvc.cancel(?::text)", Boolean.class, id));
  }

  /** Returns a number, which suits each key_type. */
  private static String anyKey() {
    return Integer.toString(ThreadLocalRandom.current().nextInt());
  }

  private String callOnce(
      String sql, String destination, Object payload, String hashKey, Object... further) {
    return call(sql, destination, Collections.singleton(payload), hashKey, further).get(0);
  }

  private List<String> call(
      String sql, String destination, Collection<?> payloads, String hashKey, Object... further) {
    Assert.hasLength(destination, "txsvc: the destination must be \"topic\" or \"topic:tag\"");
    Assert.hasLength(hashKey, "txsvc: the hash key must not be null or empty");
    Assert.notNull(payloads, "txsvc: the messages must not be null");
    Assert.state(!database.isMysql(), "txsvc: publishing needs PostgreSQL, but this is MySQL");

    boolean scheduled = sql.equals(SCHEDULE);
    String traceparent = currentSpan.get();
    List<Converted> messages = new ArrayList<>();
    for (Object payload : payloads) {
      messages.add(converter.convert(payload, traceparent, scheduled));
    }

    String[] parts = destination.split(":", 2);
    String tag = parts.length == 2 && !parts[1].isEmpty() ? parts[1] : null;

    List<Object> args = new ArrayList<>();
    Collections.addAll(args, parts[0], hashKey, tag);
    Collections.addAll(args, further);
    args.add(messages.stream().map(m -> m.body).toArray(byte[][]::new));
    args.add(messages.stream().map(m -> m.keys).toArray(String[]::new));
    args.add(messages.stream().map(m -> m.properties).toArray(String[]::new));
    args.add(messages.stream().map(m -> m.traceparent).toArray(String[]::new));

    Supplier<List<String>> query = () -> database.queryUnparsed(sql, args.toArray());
    return scheduled ? query.get() : keys.publish(parts[0], hashKey, query);
  }
}
