package io.github.txsvc.spring;

import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.springframework.dao.InvalidDataAccessApiUsageException;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Keeps a call in the transaction of the caller's changes, although a proxy wraps the data source.
 * The proxies are reached by reflection, because each may be absent, or have another version.
 *
 * <p>A refusal is no TransactionException, because Spring would not roll back after one in
 * beforeCommit.
 */
final class Proxies {
  private static final List<Class<?>> SEATA_CONTEXTS =
      present("org.apache.seata.core.context.RootContext", "io.seata.core.context.RootContext");

  private static final List<Class<?>> SHARDING_CONNECTIONS =
      present(
          "org.apache.shardingsphere.driver.jdbc.core.connection.ShardingSphereConnection",
          "org.apache.shardingsphere.shardingjdbc.jdbc.adapter.AbstractConnectionAdapter");

  private Proxies() {}

  /** Throws unless a call on this connection shares the fate of the caller's changes. */
  static void requireOneTransaction(Connection connection) throws SQLException {
    if (!SEATA_CONTEXTS.isEmpty()) {
      refuseGlobalTransaction(connection);

      // A later statement can still make the local transaction a branch.
      TransactionSynchronizationManager.registerSynchronization(
          new TransactionSynchronization() {
            @Override
            public void beforeCommit(boolean readOnly) {
              refuseGlobalTransaction(connection);
            }
          });
    }

    for (Class<?> type : SHARDING_CONNECTIONS) {
      if (connection.isWrapperFor(type)) {
        requireOneDatabase(connection.unwrap(type));
      }
    }
  }

  /** Returns the transaction's connection behind ShardingSphere, or the given connection. */
  static Connection behind(Connection connection) throws SQLException {
    for (Class<?> type : SHARDING_CONNECTIONS) {
      if (connection.isWrapperFor(type)) {
        return ((Connection) connection.unwrap(type)).getMetaData().getConnection();
      }
    }

    return connection;
  }

  /** Seata commits each branch at once, and its undo log knows nothing of a function's rows. */
  private static void refuseGlobalTransaction(Connection connection) {
    if (isBranch(connection) || SEATA_CONTEXTS.stream().anyMatch(Proxies::hasGlobalTransaction)) {
      throw new InvalidDataAccessApiUsageException(
          "txsvc: a global transaction of Seata is running, and its rollback would not undo this"
              + " call; make the call in a local transaction, outside @GlobalTransactional");
    }
  }

  private static boolean hasGlobalTransaction(Class<?> context) {
    return ReflectionUtils.invokeMethod(ClassUtils.getMethod(context, "getXID"), null) != null;
  }

  /** A connection stays a branch even if its thread has left the global transaction. */
  private static boolean isBranch(Connection connection) {
    Connection target = DataSourceUtils.getTargetConnection(connection);

    return target.getClass().getName().endsWith("seata.rm.datasource.ConnectionProxy")
        && get(get(target, "getContext"), "getXid") != null;
  }

  /** ShardingSphere sends a statement without a table to any database, even to a replica. */
  private static void requireOneDatabase(Object connection) {
    int databases;
    try {
      databases = countDatabases(connection);
    } catch (RuntimeException unknownVersion) {
      throw new InvalidDataAccessApiUsageException(
          "txsvc: cannot tell how many databases this version of ShardingSphere has; use a data"
              + " source that connects to the database directly",
          unknownVersion);
    }

    if (databases != 1) {
      throw new InvalidDataAccessApiUsageException(
          "txsvc: ShardingSphere has several databases, and could send this call to another one"
              + " than your changes; use a data source for one database");
    }
  }

  private static int countDatabases(Object connection) {
    if (ClassUtils.hasMethod(connection.getClass(), "getDataSourceMap")) { // version 4
      return ((Map<?, ?>) get(connection, "getDataSourceMap")).size();
    }

    boolean isRenamed = ClassUtils.hasMethod(connection.getClass(), "getCurrentDatabaseName");
    Object name = get(connection, isRenamed ? "getCurrentDatabaseName" : "getDatabaseName");

    Object manager = get(connection, "getContextManager");
    boolean hasUnits = ClassUtils.hasMethod(manager.getClass(), "getStorageUnits", String.class);
    String getter = hasUnits ? "getStorageUnits" : "getDataSourceMap";
    Method databases = ClassUtils.getMethod(manager.getClass(), getter, String.class);

    return ((Map<?, ?>) ReflectionUtils.invokeMethod(databases, manager, name)).size();
  }

  private static Object get(Object target, String getter) {
    return ReflectionUtils.invokeMethod(ClassUtils.getMethod(target.getClass(), getter), target);
  }

  private static List<Class<?>> present(String... names) {
    ClassLoader loader = Proxies.class.getClassLoader();

    return Arrays.stream(names)
        .filter(name -> ClassUtils.isPresent(name, loader))
        .map(name -> ClassUtils.resolveClassName(name, loader))
        .collect(Collectors.toList());
  }
}
