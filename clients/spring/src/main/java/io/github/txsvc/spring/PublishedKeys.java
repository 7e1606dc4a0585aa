package io.github.txsvc.spring;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.function.Supplier;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.InvalidDataAccessApiUsageException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Keeps a transaction from waiting forever for an ordered key that its own thread holds. That
 * happens with REQUIRES_NEW, and PostgreSQL sees no deadlock, because the outer session is idle.
 *
 * <p>Only the database knows whether a topic is ordered, and whether a rollback to a savepoint has
 * released the key. So the library does not refuse the call, but limits its wait.
 */
final class PublishedKeys {
  private static final String LOCK_NOT_AVAILABLE = "55P03";
  private static final String SET_TIMEOUT = "select set_config('lock_timeout', ?, true)";

  /** The transactions that this thread has suspended, or null. */
  private static final ThreadLocal<List<Transaction>> SUSPENDED = new ThreadLocal<>();

  private final Database database;

  PublishedKeys(Database database) {
    this.database = database;
  }

  /** Has the data source, topic and key of each message that a transaction has published. */
  private static final class Transaction implements TransactionSynchronization {
    final Set<List<Object>> keys = new HashSet<>();

    @Override
    public void suspend() {
      if (SUSPENDED.get() == null) {
        SUSPENDED.set(new ArrayList<>());
      }
      SUSPENDED.get().add(this);
    }

    @Override
    public void resume() {
      List<Transaction> suspended = SUSPENDED.get();
      if (suspended != null && suspended.remove(this) && suspended.isEmpty()) {
        SUSPENDED.remove();
      }
    }

    /** The end of the transaction releases its keys, so afterCommit can use them again. */
    @Override
    public void beforeCompletion() {
      keys.clear();
    }
  }

  /** Runs a call that publishes for a key, in the current transaction. */
  <T> T publish(String topic, String hashKey, Supplier<T> call) {
    List<Object> key = Arrays.asList(database.getDataSource(), topic, hashKey);
    List<Transaction> suspended = SUSPENDED.get();
    boolean mayBeHeld = suspended != null && suspended.stream().anyMatch(t -> t.keys.contains(key));

    T result = mayBeHeld ? withShortWait(call) : call.get();
    current().keys.add(key);

    return result;
  }

  private <T> T withShortWait(Supplier<T> call) {
    String before = database.queryForObject("select current_setting('lock_timeout')", String.class);
    database.queryForObject(SET_TIMEOUT, String.class, "1s");

    T result;
    try {
      result = call.get();
    } catch (DataAccessException failure) {
      throw isLockTimeout(failure) ? waitsForItself(failure) : failure;
    }

    database.queryForObject(SET_TIMEOUT, String.class, before);
    return result;
  }

  private static Transaction current() {
    for (Object known : TransactionSynchronizationManager.getSynchronizations()) {
      if (known instanceof Transaction) {
        return (Transaction) known;
      }
    }

    Transaction transaction = new Transaction();
    TransactionSynchronizationManager.registerSynchronization(transaction);
    return transaction;
  }

  private static boolean isLockTimeout(DataAccessException failure) {
    Throwable cause = failure.getMostSpecificCause();
    return cause instanceof SQLException
        && LOCK_NOT_AVAILABLE.equals(((SQLException) cause).getSQLState());
  }

  /** Returns an exception that nobody retries, unlike the one for a lock. */
  private static DataAccessException waitsForItself(DataAccessException cause) {
    return new InvalidDataAccessApiUsageException(
        "txsvc: the outer transaction holds this ordered key, so REQUIRES_NEW would wait forever;"
            + " publish for the key in only one of the two transactions",
        cause);
  }
}
