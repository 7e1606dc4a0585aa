package io.github.txsvc.spring;

import java.util.Map;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Runs the work for a message in a transaction on the inbox's database. */
final class Transactions {
  private final DataSource dataSource;
  private final Map<DataSource, PlatformTransactionManager> managers;

  /** Takes the application's managers by their data sources, the preferred one first. */
  Transactions(DataSource dataSource, Map<DataSource, PlatformTransactionManager> managers) {
    this.dataSource = dataSource;
    this.managers = managers;
  }

  /** Runs the work in the current transaction, or else in a new one. */
  boolean run(Supplier<Boolean> work) {
    DataSource running = Wrappers.withTransaction(dataSource);
    if (running != null) {
      return runWith(managers.getOrDefault(running, new JdbcTransactionManager(running)), work);
    }

    PlatformTransactionManager manager = findManager();
    if (manager != null) {
      return runWith(manager, work);
    }

    // The application has no manager for this pool, so the work may use any of the layers.
    JdbcTransactionManager own = new JdbcTransactionManager(dataSource);
    return runWith(
        own,
        () -> {
          ConnectionHolder transaction = SharedConnection.holderOf(own.getDataSource());
          for (DataSource layer : Wrappers.layers(dataSource)) {
            if (SharedConnection.holderOf(layer) == null) {
              SharedConnection.lend(transaction, layer);
            }
          }
          return work.get();
        });
  }

  /**
   * Returns the manager of the data source, or of another wrapper of its pool, or null. JPA's
   * changes join a transaction only if JPA's own manager has started it.
   */
  private PlatformTransactionManager findManager() {
    for (DataSource layer : Wrappers.layers(dataSource)) {
      if (managers.containsKey(layer)) {
        return managers.get(layer);
      }
    }

    return managers.keySet().stream()
        .filter(other -> Wrappers.sharePool(dataSource, other))
        .map(managers::get)
        .findFirst()
        .orElse(null);
  }

  private static boolean runWith(PlatformTransactionManager manager, Supplier<Boolean> work) {
    return new TransactionTemplate(manager).execute(status -> work.get());
  }
}
