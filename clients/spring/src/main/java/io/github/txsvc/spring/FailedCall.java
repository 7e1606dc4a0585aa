package io.github.txsvc.spring;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import org.springframework.dao.InvalidDataAccessApiUsageException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Makes the commit throw after a failed call whose exception the application has caught.
 *
 * <p>If the call failed in PostgreSQL, COMMIT rolls back and the driver reports success. If it
 * failed in Java, the transaction commits without the message. In both cases, the failure is kept
 * in the database's transaction, so a rollback to a savepoint removes it.
 */
final class FailedCall implements TransactionSynchronization {
  /** This query fails, because there is no such setting. */
  private static final String FAIL =
      "select current_setting('txsvc: a call failed, so the transaction cannot commit')";

  /** PostgreSQL runs the query of such a cursor during COMMIT. */
  private static final String BLOCK_COMMIT =
      "declare txsvc_failed_call cursor with hold for " + FAIL;

  private static final String FIND_BLOCK =
      "select 1 from pg_catalog.pg_cursors where name = 'txsvc_failed_call'";

  private final Connection connection;
  private final Throwable failure;
  private boolean undone;

  private FailedCall(Connection connection, Throwable failure) {
    this.connection = connection;
    this.failure = failure;
  }

  /** Guards the current transaction, which runs on this connection. */
  static void guard(Connection connection, Throwable failure) {
    FailedCall call = new FailedCall(connection, failure);
    call.blockCommit();
    TransactionSynchronizationManager.registerSynchronization(call);
  }

  /** Guards the current transaction, if there is one, although its connection is unknown. */
  static void guardOtherDataSource(Throwable failure) {
    if (!TransactionSynchronizationManager.isActualTransactionActive()
        || !TransactionSynchronizationManager.isSynchronizationActive()) {
      return;
    }

    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            throw cannotCommit(failure);
          }
        });
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void beforeCommit(boolean readOnly) {
    if (stillCounts()) {
      throw cannotCommit(failure);
    }
  }

  /**
   * Covers a call that failed during beforeCommit. Spring only logs an exception of this method, so
   * the aborted transaction is replaced by one whose COMMIT fails.
   */
  @Override
  public void beforeCompletion() {
    undone = !stillCounts();
    if (undone) {
      return;
    }

    try {
      Proxies.behind(connection).rollback();
      blockCommit();
    } catch (SQLException expected) {
      // The connection is broken, so the commit fails too.
    }
  }

  /** Covers a call that failed even later, such as in an entity listener during JPA's flush. */
  @Override
  public void afterCommit() {
    if (!undone) {
      throw cannotCommit(failure);
    }
  }

  private void blockCommit() {
    // The transaction may be aborted already. Or a filter, such as Druid's wall, refuses the
    // cursor, and then the query aborts the transaction.
    if (!succeeds(BLOCK_COMMIT)) {
      succeeds(FAIL);
    }
  }

  private boolean succeeds(String sql) {
    try (Statement statement = Proxies.behind(connection).createStatement()) {
      statement.execute(sql);
      return true;
    } catch (SQLException expected) {
      return false;
    }
  }

  /** Reports whether the transaction is aborted or blocked. */
  private boolean stillCounts() {
    try (Statement statement = Proxies.behind(connection).createStatement();
        ResultSet blocks = statement.executeQuery(FIND_BLOCK)) {
      return blocks.next();
    } catch (SQLException aborted) {
      return true;
    }
  }

  /** Spring would not roll back after a TransactionException, so the type is another one. */
  private static RuntimeException cannotCommit(Throwable failure) {
    return new InvalidDataAccessApiUsageException(
        "txsvc: the transaction cannot commit, because a call failed: " + failure.getMessage(),
        failure);
  }
}
