package io.github.txsvc.spring;

import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.InvalidDataAccessApiUsageException;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.Assert;

/** Stores the inbox's rows in the current transaction of PostgreSQL, MySQL or MariaDB. */
final class InboxTable {
  private static final Log LOG = LogFactory.getLog(TxsvcInbox.class);

  private static final String FIRST_TIME =
      "select txsvc_inbox.first_time(?::text, ?::text, ?::text)";

  /** Stores the three rows of a message with a digest, from left to right. */
  private static final String FIRST_TIMES =
      "select txsvc_inbox.first_time(?::text, ?::text, ?::text),"
          + " txsvc_inbox.first_time(?::text, ?::text, ?::text),"
          + " txsvc_inbox.first_time(?::text, ?::text, ?::text)";

  private static final String MYSQL_INSERT =
      "insert into txsvc_inbox (consumer_group, topic, message_id) values (?, ?, ?)";
  private static final String MYSQL_COUNT =
      "select count(*) from txsvc_inbox where consumer_group = ? and topic = ? and message_id = ?";
  private static final String MYSQL_COUNT_EXPIRED =
      "select count(*) from (select 1 from txsvc_inbox"
          + " where received_at < now() - interval ? day limit 500) expired";
  private static final String MYSQL_DELETE_EXPIRED =
      "delete from txsvc_inbox where received_at < now() - interval ? day"
          + " order by received_at limit ?";

  private static final int MYSQL_DUPLICATE_ENTRY = 1062;
  private static final int MYSQL_COLUMN_BYTES = 255;
  private static final int MYSQL_ROWS_PER_CLEANUP = 100;

  private static final String BROKEN_TRANSACTION =
      "txsvc: the message's transaction cannot commit. Either the work has caught an error of the"
          + " database, or the inbox's table lacks its primary key";

  private final Database database;
  private final AtomicLong mysqlRows = new AtomicLong();
  private volatile int mysqlRetentionDays = 14;

  InboxTable(Database database) {
    this.database = database;
  }

  void setMysqlRetentionDays(int days) {
    mysqlRetentionDays = days;
  }

  /**
   * Records a message that has an id, and reports whether the message is new. The rows are those
   * of txsvc_inbox.is_new, which inbox.sql explains. That function is not called, because MySQL
   * lacks it, and the library needs only the table.
   */
  boolean record(String group, Received message) {
    if (message.digest == null) {
      return insert(group, message.topic, message.id);
    }

    boolean[] isNew = insert(group, message.topic, message.id, message.id + "#", ownRow(message));
    boolean newId = isNew[0];
    boolean hadDigest = !isNew[1];
    boolean newDigest = isNew[2];

    return newDigest && (newId || hadDigest);
  }

  /**
   * Throws if the transaction has lost the message's row. If the work catches an error of
   * PostgreSQL, COMMIT rolls back and the driver reports success. After a deadlock, MySQL rolls
   * back, and starts a new transaction for the rest of the work.
   */
  void requireStillRecorded(String group, Received message) {
    require(() -> isRecorded(group, message));
  }

  /**
   * Works like requireStillRecorded, but lets a rollback to a savepoint remove the row wherever the
   * database or the caller can tell that from a failure.
   */
  void requireNoFailure(String group, Received message, boolean usedSavepoint) {
    require(() -> database.isMysql() && !usedSavepoint ? isRecorded(group, message) : isAlive());
  }

  private static void require(BooleanSupplier check) {
    boolean passed;
    try {
      passed = check.getAsBoolean();
    } catch (DataAccessException aborted) {
      throw new InvalidDataAccessApiUsageException(BROKEN_TRANSACTION, aborted);
    }

    if (!passed) {
      throw new InvalidDataAccessApiUsageException(BROKEN_TRANSACTION);
    }
  }

  /** Any query fails in an aborted transaction of PostgreSQL. */
  private boolean isAlive() {
    return database.queryForObject("select 1", Integer.class) == 1;
  }

  private boolean isRecorded(String group, Received message) {
    if (message.id == null) { // there is no row
      return isAlive();
    }

    Object[] key = {group, message.topic, ownRow(message)};
    if (database.isMysql()) {
      return database.queryForObject(MYSQL_COUNT, Integer.class, key) == 1;
    }

    return !database.queryForObject(FIRST_TIME, Boolean.class, key);
  }

  /** Returns the id in the row that no other message shares. */
  private static String ownRow(Received message) {
    return message.digest == null ? message.id : message.id + "#" + message.digest;
  }

  /** Inserts a row, or returns false if the row exists. */
  private boolean insert(String group, String topic, String id) {
    if (database.isMysql()) {
      return insertIntoMysql(group, topic, id);
    }

    return database.queryForObject(FIRST_TIME, Boolean.class, group, topic, id);
  }

  /** Inserts three rows in their order. In PostgreSQL, that takes one round trip. */
  private boolean[] insert(String group, String topic, String first, String second, String third) {
    if (database.isMysql()) {
      return new boolean[] {
        insertIntoMysql(group, topic, first),
        insertIntoMysql(group, topic, second),
        insertIntoMysql(group, topic, third)
      };
    }

    Object[] keys = {group, topic, first, group, topic, second, group, topic, third};
    return database.queryForObject(
        FIRST_TIMES,
        (row, number) -> new boolean[] {row.getBoolean(1), row.getBoolean(2), row.getBoolean(3)},
        keys);
  }

  private boolean insertIntoMysql(String... key) {
    // Without strict mode, MySQL cuts long values off, and before 8.0.16 it ignores checks.
    for (String part : key) {
      int bytes = part == null ? 0 : part.getBytes(StandardCharsets.UTF_8).length;
      Assert.isTrue(
          bytes > 0 && bytes <= MYSQL_COLUMN_BYTES,
          "txsvc: the group, the topic or the message id is empty, or too long for the inbox");
    }

    try {
      database.update(MYSQL_INSERT, (Object[]) key);
    } catch (DataAccessException failure) {
      if (isDuplicate(failure.getCause())) {
        return false;
      }
      throw failure;
    }

    // The first row counts too, so a consumer that restarts often still cleans up.
    if (mysqlRows.getAndIncrement() % MYSQL_ROWS_PER_CLEANUP == 0) {
      TransactionSynchronizationManager.registerSynchronization(new MysqlCleanup());
    }

    return true;
  }

  private static boolean isDuplicate(Throwable cause) {
    return cause instanceof SQLException
        && ((SQLException) cause).getErrorCode() == MYSQL_DUPLICATE_ENTRY;
  }

  /**
   * Deletes expired rows after the message's commit, because the delete's gap locks would hold up
   * other consumers. It uses the same connection, because the pool may have no second one.
   */
  private final class MysqlCleanup implements TransactionSynchronization {
    /** The cleanup runs before a SharedConnection ends. */
    @Override
    public int getOrder() {
      return LOWEST_PRECEDENCE - 1;
    }

    @Override
    public void afterCompletion(int status) {
      if (status != STATUS_COMMITTED) {
        return;
      }

      try {
        database.execute((ConnectionCallback<Void>) this::deleteExpired);
      } catch (RuntimeException failure) {
        LOG.warn("txsvc: failed to delete the inbox's expired rows; retrying later", failure);
      }
    }

    private Void deleteExpired(Connection connection) throws SQLException {
      try {
        // With a higher limit, the delete would lock the next row too, and wait for its consumer.
        int days = mysqlRetentionDays;
        int expired = database.queryForObject(MYSQL_COUNT_EXPIRED, Integer.class, days);
        if (expired > 0) {
          database.update(MYSQL_DELETE_EXPIRED, days, expired);
        }
      } finally {
        // A failed delete has changed nothing, but its transaction must end too.
        if (!connection.getAutoCommit()) {
          connection.commit();
        }
      }

      return null;
    }
  }
}
