package io.github.txsvc.spring;

import java.sql.Connection;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Lends a transaction's connection to another wrapper of the same pool, until the transaction ends.
 * A JdbcTemplate of that wrapper would otherwise take a second connection.
 */
final class SharedConnection implements TransactionSynchronization {
  private final DataSource wrapper;
  private final ConnectionHolder holder;

  private SharedConnection(DataSource wrapper, ConnectionHolder transaction) {
    this.wrapper = wrapper;
    this.holder = new ConnectionHolder(physical(transaction));

    holder.setSynchronizedWithTransaction(true); // so no manager takes the connection for its own
    if (transaction.hasTimeout()) {
      holder.setTimeoutInMillis(transaction.getTimeToLiveInMillis());
    }
  }

  /** Makes the wrapper use the transaction's connection. Throws if it has used another one. */
  static void lend(ConnectionHolder transaction, DataSource wrapper) {
    if (holderOf(wrapper) == transaction) {
      return;
    }

    // This comes first, because a lazy connection may get its target from that very wrapper.
    Connection connection = physical(transaction);
    ConnectionHolder own = holderOf(wrapper);

    if (own == null) {
      SharedConnection shared = new SharedConnection(wrapper, transaction);
      TransactionSynchronizationManager.registerSynchronization(shared);
      shared.resume();
    } else if (physical(own) != connection) {
      throw new IllegalTransactionStateException(
          "txsvc: statements on its data source have run outside the transaction, whose manager"
              + " has another wrapper of that pool; give your code the manager's data source");
    }
  }

  /** Returns the connection that this thread has of a data source, or null. */
  static ConnectionHolder holderOf(DataSource dataSource) {
    return (ConnectionHolder) TransactionSynchronizationManager.getResource(dataSource);
  }

  private static Connection physical(ConnectionHolder holder) {
    return DataSourceUtils.getTargetConnection(holder.getConnection());
  }

  @Override
  public void suspend() {
    TransactionSynchronizationManager.unbindResource(wrapper);
  }

  @Override
  public void resume() {
    TransactionSynchronizationManager.bindResource(wrapper, holder);
  }

  @Override
  public void afterCompletion(int status) {
    TransactionSynchronizationManager.unbindResourceIfPossible(wrapper);
  }
}
