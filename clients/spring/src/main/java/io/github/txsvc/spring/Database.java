package io.github.txsvc.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.sql.Statement;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.InvalidDataAccessApiUsageException;
import org.springframework.dao.InvalidDataAccessResourceUsageException;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.core.RowMapperResultSetExtractor;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Calls the functions of txsvc, and reports their errors and warnings. */
final class Database extends JdbcTemplate {
  private static final Log LOG = LogFactory.getLog(TxsvcTemplate.class);

  private static final String BEFORE_COMMIT =
      "call it before the commit. A @TransactionalEventListener needs phase = BEFORE_COMMIT";

  private final String notInstalled;
  private final String notAllowed;

  /** Takes the advice for a missing function, and for a missing right. */
  Database(DataSource dataSource, String notInstalled, String notAllowed) {
    super(dataSource);
    this.notInstalled = notInstalled;
    this.notAllowed = notAllowed;
  }

  /** Runs a call in the current transaction, which cannot commit if the call fails. */
  <T> T inTransaction(Supplier<T> call) {
    try {
      requireTransaction();
    } catch (RuntimeException refusal) {
      FailedCall.guardOtherDataSource(refusal);
      throw refusal;
    }

    try {
      return call.get();
    } catch (Throwable failure) {
      Connection connection = DataSourceUtils.getConnection(obtainDataSource());
      FailedCall.guard(connection, failure);
      DataSourceUtils.releaseConnection(connection, obtainDataSource()); // the transaction keeps it
      throw failure;
    }
  }

  /** Runs a query that the SQL parser of a proxy would refuse, and returns its one column. */
  List<String> queryUnparsed(String sql, Object[] args) {
    return query(
        connection -> Proxies.behind(connection).prepareStatement(sql),
        newArgPreparedStatementSetter(args),
        new RowMapperResultSetExtractor<>((row, number) -> row.getString(1)));
  }

  /** Reports whether the current transaction runs in MySQL or MariaDB. It needs no round trip. */
  boolean isMysql() {
    ConnectionCallback<String> product = c -> c.getMetaData().getDatabaseProductName();
    String name = execute(product);

    return "MySQL".equals(name) || "MariaDB".equals(name);
  }

  /** Refuses a call whose effect would not commit together with the caller's changes. */
  private void requireTransaction() {
    DataSource own = obtainDataSource();
    DataSource running = Wrappers.withTransaction(own);
    ConnectionHolder holder = SharedConnection.holderOf(running == null ? own : running);
    if (holder == null || !TransactionSynchronizationManager.isActualTransactionActive()) {
      throw new IllegalTransactionStateException(
          "txsvc: no transaction runs on its data source; call it in a @Transactional method."
              + " JTA and @DSTransactional are not supported");
    }

    if (!TransactionSynchronizationManager.isSynchronizationActive() || CommitMark.isSet(holder)) {
      throw new IllegalTransactionStateException(
          "txsvc: the transaction has committed already or was rolled back; " + BEFORE_COMMIT);
    }

    SharedConnection.lend(holder, own);
    execute((ConnectionCallback<Void>) Database::checkConnection);
  }

  private static Void checkConnection(Connection connection) throws SQLException {
    if (connection.getAutoCommit()) {
      throw new IllegalTransactionStateException(
          "txsvc: the transaction runs on another data source, or has ended; " + BEFORE_COMMIT);
    }

    Proxies.requireOneTransaction(connection);
    return null;
  }

  @Override
  protected DataAccessException translateException(String task, String sql, SQLException cause) {
    String state = Objects.toString(cause.getSQLState(), "");

    if (state.startsWith("TX") || state.equals("25006")) {
      return new InvalidDataAccessApiUsageException(cause.getMessage(), cause);
    }
    // PostgreSQL has no such schema or function, or MySQL has no such table.
    if (state.equals("3F000") || state.equals("42883") || state.equals("42S02")) {
      return new InvalidDataAccessResourceUsageException(notInstalled, cause);
    }
    if (state.equals("42501")) {
      return new InvalidDataAccessResourceUsageException(notAllowed, cause);
    }

    return super.translateException(task, sql, cause);
  }

  /** Logs the warnings of txsvc.schedule, which JdbcTemplate would hide. */
  @Override
  protected void handleWarnings(Statement statement) throws SQLException {
    for (SQLWarning w = statement.getWarnings(); w != null; w = w.getNextWarning()) {
      LOG.warn(w.getMessage());
    }
  }
}
