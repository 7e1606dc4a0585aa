package io.github.txsvc.spring;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ReflectionUtils;

/**
 * Looks through Spring's wrappers of a data source. Spring keeps a transaction under the data
 * source of its manager, which may be another wrapper of the same pool than the library's.
 */
final class Wrappers {
  private static final Method ROUTE =
      protectedMethod(AbstractRoutingDataSource.class, "determineTargetDataSource");
  private static final Method IS_ACTIVE =
      protectedMethod(ConnectionHolder.class, "isTransactionActive");

  private Wrappers() {}

  /** Returns a data source and those inside it, down to the pool that it now leads to. */
  static List<DataSource> layers(DataSource dataSource) {
    List<DataSource> layers = new ArrayList<>();
    for (DataSource layer = dataSource; layer != null; layer = inside(layer)) {
      layers.add(layer);
    }

    return layers;
  }

  /** Reports whether two data sources now lead to the same pool. */
  static boolean sharePool(DataSource one, DataSource other) {
    List<DataSource> layers = layers(one);
    return layers(other).contains(layers.get(layers.size() - 1));
  }

  /**
   * Returns the data source under which a transaction on the same pool runs, and prefers the given
   * one. Returns null if there is none, or if several other wrappers have one each.
   */
  static DataSource withTransaction(DataSource dataSource) {
    for (DataSource layer = dataSource; layer != null; layer = inside(layer)) {
      if (isTransaction(TransactionSynchronizationManager.getResource(layer))) {
        return layer;
      }
    }

    List<DataSource> others = new ArrayList<>();
    for (Map.Entry<Object, Object> bound :
        TransactionSynchronizationManager.getResourceMap().entrySet()) {
      if (bound.getKey() instanceof DataSource && isTransaction(bound.getValue())) {
        others.add((DataSource) bound.getKey());
      }
    }
    others.removeIf(other -> !sharePool(dataSource, other));

    return others.size() == 1 ? others.get(0) : null;
  }

  /**
   * Tells a transaction from a connection that JdbcTemplate only keeps until some other transaction
   * ends. JDBC's manager marks its holder as active, and JPA's leaves it unsynchronized.
   */
  private static boolean isTransaction(Object resource) {
    return resource instanceof ConnectionHolder
        && (!((ConnectionHolder) resource).isSynchronizedWithTransaction()
            || (Boolean) ReflectionUtils.invokeMethod(IS_ACTIVE, resource));
  }

  /** Returns the data source inside a wrapper, or null. */
  private static DataSource inside(DataSource dataSource) {
    if (dataSource instanceof DelegatingDataSource) {
      return ((DelegatingDataSource) dataSource).getTargetDataSource();
    }
    if (!(dataSource instanceof AbstractRoutingDataSource)) {
      return null;
    }

    try {
      return (DataSource) ReflectionUtils.invokeMethod(ROUTE, dataSource);
    } catch (RuntimeException noRouteForThisThread) {
      return null;
    }
  }

  private static Method protectedMethod(Class<?> type, String name) {
    Method method = ReflectionUtils.findMethod(type, name);
    ReflectionUtils.makeAccessible(method);
    return method;
  }
}
