package io.github.txsvc.spring;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.util.Assert;

/**
 * Recognizes the copies of a received message, so that the message changes a consumer's database
 * once. The database needs only {@code txsvc/inbox.sql} from this jar. The class is safe for
 * concurrent use.
 *
 * <p>After a failed call, the commit throws, even if you have caught the call's exception. Only a
 * rollback to an earlier savepoint lets the transaction go on.
 */
public class TxsvcInbox {
  private static final Log LOG = LogFactory.getLog(TxsvcInbox.class);

  private static final String FIRST_TIME =
      "select txsvc_inbox.first_time(?::text, ?::text, ?::text)";

  private final Database database;
  private final Set<String> warnedGroups = ConcurrentHashMap.newKeySet();

  /** Creates an inbox for the data source of the consumer's database. */
  public TxsvcInbox(DataSource dataSource) {
    this.database =
        new Database(
            dataSource,
            "txsvc: the schema txsvc_inbox is missing; load inbox.sql",
            "txsvc: the database role may not use the inbox; inbox.sql names the rights");
  }

  /**
   * Records a message in the current transaction. Do the message's work in the same transaction,
   * and skip the work if the result is false. If the transaction rolls back, the call does not
   * count.
   *
   * <p>A Spring message hides its id if its producer has copied the headers of another received
   * message. For such a message, the method always returns true, and logs a warning.
   *
   * @param group the consumer group
   * @param message a {@code MessageExt}, a {@code MessageView}, or a Spring {@code Message} from
   *     rocketmq-spring or Spring Cloud Stream
   * @return false if the group has handled the message before
   */
  public boolean firstTime(String group, Object message) {
    return database.inTransaction(() -> record(group, message));
  }

  private boolean record(String group, Object message) {
    Assert.hasLength(group, "txsvc: the consumer group must not be null or empty");
    Received received = Received.of(group, message);

    if (received.id != null) {
      return database.queryForObject(FIRST_TIME, Boolean.class, group, received.topic, received.id);
    }

    if (warnedGroups.add(group)) {
      LOG.warn(
          "txsvc: the group "
              + group
              + " gets messages without an id of their own, so the inbox cannot recognize their"
              + " copies. Their producer must not copy the headers ROCKET_MQ_* or rocketmq_*");
    }

    return true;
  }
}
