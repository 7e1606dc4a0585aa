package io.github.txsvc.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.sql.Statement;
import java.util.Objects;
import java.util.Set;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.InvalidDataAccessApiUsageException;
import org.springframework.dao.InvalidDataAccessResourceUsageException;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Calls the functions of txsvc, and reports their errors and warnings. */
final class Database extends JdbcTemplate {
  private static final Log LOG = LogFactory.getLog(TxsvcTemplate.class);

  /** The SQLSTATEs of a missing schema and a missing function. */
  private static final Set<String> NOT_INSTALLED = Set.of("3F000", "42883");

  Database(DataSource dataSource) {
    super(dataSource);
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

  /** Refuses a call whose effect would not commit together with the caller's changes. */
  private void requireTransaction() {
    if (CommitMark.isSet()) {
      throw new IllegalTransactionStateException(
          "txsvc: the transaction has committed already; call it before the commit");
    }

    boolean hasConnection =
        TransactionSynchronizationManager.isActualTransactionActive()
            && TransactionSynchronizationManager.isSynchronizationActive() // not completed
            && TransactionSynchronizationManager.hasResource(obtainDataSource());
    ConnectionCallback<Boolean> autoCommit = Connection::getAutoCommit;

    if (!hasConnection || Boolean.TRUE.equals(execute(autoCommit))) {
      throw new IllegalTransactionStateException(
          "txsvc: no transaction runs on its data source; call it in a @Transactional method");
    }
  }

  /** Runs a call with a trace context, which later messages of the transaction do not get. */
  String withTrace(String traceparent, Supplier<String> call) {
    if (traceparent == null) {
      return call.get();
    }

    final String before =
        queryForObject("select current_setting('txsvc.traceparent', true)", String.class);
    setTrace(traceparent);

    // An error aborts the transaction, which also ends the setting.
    String id = call.get();
    setTrace(before);

    return id;
  }

  private void setTrace(String traceparent) {
    queryForObject("select set_config('txsvc.traceparent', ?, true)", String.class, traceparent);
  }

  @Override
  protected DataAccessException translateException(String task, String sql, SQLException cause) {
    String state = Objects.requireNonNullElse(cause.getSQLState(), "");

    if (state.startsWith("TX") || state.equals("25006")) {
      return new InvalidDataAccessApiUsageException(cause.getMessage(), cause);
    }
    if (NOT_INSTALLED.contains(state)) {
      return new InvalidDataAccessResourceUsageException(
          "txsvc: the schema txsvc is missing or old; run txsvc migrate up", cause);
    }
    if (state.equals("42501")) {
      return new InvalidDataAccessResourceUsageException(
          "txsvc: the database role may not publish; see txsvc.grant_publish", cause);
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
