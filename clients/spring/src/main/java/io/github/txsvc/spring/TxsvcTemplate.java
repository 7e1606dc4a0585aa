package io.github.txsvc.spring;

import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import javax.sql.DataSource;
import org.springframework.messaging.converter.MessageConverter;
import org.springframework.util.Assert;

/**
 * Publishes RocketMQ messages in the current database transaction. Consumers get a message if and
 * only if that transaction commits. The class is safe for concurrent use.
 *
 * <p>The arguments are those of RocketMQTemplate: a destination is {@code "topic"} or {@code
 * "topic:tag"}, and a payload is any object, or a Spring {@code Message} with headers.
 *
 * <p>Outside a transaction, each method throws {@code IllegalTransactionStateException}. If the
 * database refuses a message, the method throws a {@code DataAccessException} with the cause.
 *
 * <p>After any failed call, the commit throws, even if you have caught the call's exception. Only a
 * rollback to an earlier savepoint lets the transaction go on.
 */
public class TxsvcTemplate {
  private static final String PUBLISH =
      "select txsvc.publish(?::text, ?::text, ?::bytea, tag => ?::text, keys => ?::text[],"
          + " properties => jsonb_object(?::text[], ?::text[]))";

  private static final String SCHEDULE =
      "select txsvc.schedule(?::text, ?::text, ?::bytea, tag => ?::text, keys => ?::text[],"
          + " properties => jsonb_object(?::text[], ?::text[]), id => ?::text,"
          + " deliver_at => coalesce(?::timestamptz, clock_timestamp() + ?::interval))";

  private final Database database;
  private final Converter converter;

  /** Creates a template for the data source of the database with the schema txsvc. */
  public TxsvcTemplate(DataSource dataSource, MessageConverter converter, String charset) {
    this.database = new Database(dataSource);
    this.converter = new Converter(converter, charset);
  }

  /** Publishes a message to any queue, like {@code syncSend}, and returns its id. */
  public String publish(String destination, Object payload) {
    // A number suits each key_type.
    return publish(destination, payload, Integer.toString(ThreadLocalRandom.current().nextInt()));
  }

  /** Publishes a message to the queue of a key, like {@code syncSendOrderly}. Returns its id. */
  public String publish(String destination, Object payload, String hashKey) {
    return database.inTransaction(() -> call(PUBLISH, destination, payload, hashKey));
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
          return call(SCHEDULE, destination, payload, hashKey, id, null, delay.toString());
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
          return call(SCHEDULE, destination, payload, hashKey, id, utc, null);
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

  private String call(
      String sql, String destination, Object payload, String hashKey, Object... further) {
    Assert.hasLength(hashKey, "txsvc: the hash key must not be null or empty");
    Converter.Converted message = converter.convert(destination, payload);

    List<Object> args = new ArrayList<>();
    Collections.addAll(args, message.topic(), hashKey, message.body(), message.tag());
    args.add(message.keys());
    args.add(message.properties().keySet().toArray(String[]::new));
    args.add(message.properties().values().toArray(String[]::new));
    Collections.addAll(args, further);

    return database.withTrace(
        message.traceparent(), () -> database.queryForObject(sql, String.class, args.toArray()));
  }
}
