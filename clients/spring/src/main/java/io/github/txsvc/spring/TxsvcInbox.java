package io.github.txsvc.spring;

import java.lang.reflect.Type;
import java.lang.reflect.UndeclaredThrowableException;
import java.util.Collections;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.BeanFactoryAware;
import org.springframework.context.EnvironmentAware;
import org.springframework.core.ParameterizedTypeReference;
import org.springframework.core.env.Environment;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.Assert;
import org.springframework.util.function.SingletonSupplier;

/**
 * Recognizes the copies of a received message, so that the message changes a consumer's database
 * once. PostgreSQL needs only {@code txsvc/inbox.sql} from this jar, and MySQL or MariaDB only the
 * table {@code txsvc_inbox}. The class is safe for concurrent use.
 *
 * <pre>{@code
 * public void onMessage(MessageExt message) {
 *   inbox.once("billing", message, Order.class, order -> invoices.create(order));
 * }
 * }</pre>
 *
 * <p>Each method takes a {@code MessageExt}, a {@code MessageView}, or a Spring {@code Message}
 * from rocketmq-spring or Spring Cloud Stream. A Spring message hides its id if its producer has
 * copied the headers of another received message. The inbox lets each copy of such a message
 * through, and logs a warning.
 *
 * <p>After a failed call in your transaction, the commit throws, even if you have caught the call's
 * exception. In PostgreSQL, a rollback to an earlier savepoint lets the transaction go on.
 */
public class TxsvcInbox implements BeanFactoryAware, EnvironmentAware {
  private static final Log LOG = LogFactory.getLog(TxsvcInbox.class);

  private static final String RETENTION_SETTING = "txsvc.inbox.mysql-retention-days";

  /** The work for a message. */
  @FunctionalInterface
  public interface Work {
    /** Changes the consumer's database. Any exception rolls the changes back. */
    void run() throws Throwable;
  }

  /** The work for a message's converted body. */
  @FunctionalInterface
  public interface PayloadWork<T> {
    /** Changes the consumer's database. Any exception rolls the changes back. */
    void accept(T payload) throws Throwable;
  }

  private final DataSource dataSource;
  private final Database database;
  private final InboxTable table;
  private final Set<String> warnedGroups = ConcurrentHashMap.newKeySet();

  private volatile Supplier<Transactions> transactions;
  private volatile Supplier<Payloads> payloads;

  /**
   * Creates an inbox for the data source of the consumer's database. As a bean, the inbox uses the
   * application's transaction manager for that data source, and the converter of its listeners.
   */
  public TxsvcInbox(DataSource dataSource) {
    this.dataSource = dataSource;
    this.database =
        new Database(
            dataSource,
            "txsvc: the schema txsvc_inbox is missing; load inbox.sql."
                + " In MySQL, load inbox-mysql.sql",
            "txsvc: the database role may not use the inbox; see txsvc_inbox.grant_consume");
    this.table = new InboxTable(database);
    this.transactions = SingletonSupplier.of(new Transactions(dataSource, Collections.emptyMap()));
    this.payloads = SingletonSupplier.of(() -> new Payloads(Converter.standard()));
  }

  /** Finds the beans at their first use, because they may depend on a bean that has the inbox. */
  @Override
  public void setBeanFactory(BeanFactory beans) {
    transactions =
        SingletonSupplier.of(() -> new Transactions(dataSource, Beans.transactionManagers(beans)));
    payloads = SingletonSupplier.of(() -> new Payloads(Beans.listenerConverter(beans)));
  }

  @Override
  public void setEnvironment(Environment environment) {
    Integer days = environment.getProperty(RETENTION_SETTING, Integer.class);
    if (days != null) {
      Assert.isTrue(days > 0, "txsvc: " + RETENTION_SETTING + " must be positive");
      table.setMysqlRetentionDays(days);
    }
  }

  /**
   * Runs the work and records the message in one transaction, unless the group has handled the
   * message before. If a transaction is running already, the method joins it.
   *
   * <p>After anything that the work throws, the transaction rolls back, and the method throws too.
   * Let that exception leave the listener, so that the message comes again. A checked exception
   * arrives as the cause of an {@code UndeclaredThrowableException}.
   *
   * @param group the consumer group; each instance of a broadcasting group needs a name of its own
   * @return whether the work ran
   */
  public boolean once(String group, Object message, Work work) {
    Assert.notNull(work, "txsvc: the work must not be null");
    return runOnce(group, message, received -> work.run());
  }

  /**
   * Works like {@link #once(String, Object, Work)}, and hands the work the payload that a {@code
   * RocketMQListener} of this type would get.
   */
  public <T> boolean once(
      String group, Object message, Class<T> type, PayloadWork<? super T> work) {
    return convertOnce(group, message, type, work);
  }

  /** Works like the method for a class, but takes a generic type, such as a list of orders. */
  public <T> boolean once(
      String group,
      Object message,
      ParameterizedTypeReference<T> type,
      PayloadWork<? super T> work) {
    return convertOnce(group, message, type == null ? null : type.getType(), work);
  }

  /**
   * Records a message in the current transaction. Do the message's work in the same transaction,
   * and skip the work if the result is false. If the transaction rolls back, the call does not
   * count.
   *
   * <p>The transaction then rolls back after any exception that leaves your {@code @Transactional}
   * method, even a checked one. Its commit throws if the work has caught an error that ended the
   * transaction.
   *
   * @param group the consumer group
   * @return false if the group has handled the message before
   */
  public boolean firstTime(String group, Object message) {
    Received received = recordIfNew(group, message);
    if (received == null) {
      return false;
    }

    TransactionSynchronizationManager.registerSynchronization(
        new UnfinishedWork(table, group, received));
    return true;
  }

  private <T> boolean convertOnce(
      String group, Object message, Type type, PayloadWork<? super T> work) {
    Assert.notNull(type, "txsvc: the type must not be null");
    Assert.notNull(work, "txsvc: the work must not be null");

    return runOnce(
        group, message, received -> work.accept(payloads.get().<T>read(received.payload, type)));
  }

  private boolean runOnce(String group, Object message, PayloadWork<Received> work) {
    try {
      return transactions.get().run(() -> runIfNew(group, message, work));
    } catch (UndeclaredThrowableException failure) {
      // The flag is restored only now, so that it cannot interrupt the rollback.
      if (failure.getCause() instanceof InterruptedException) {
        Thread.currentThread().interrupt();
      }
      throw failure;
    }
  }

  private boolean runIfNew(String group, Object message, PayloadWork<Received> work) {
    Received received = recordIfNew(group, message);
    if (received == null) {
      return false;
    }

    try {
      work.accept(received);
    } catch (RuntimeException | Error unchecked) {
      throw unchecked;
    } catch (Throwable checked) {
      throw new UndeclaredThrowableException(checked, "txsvc: the work for a message failed");
    }

    // The check is registered last, so it also covers the work's own beforeCommit callbacks.
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            table.requireStillRecorded(group, received);
          }
        });

    return true;
  }

  /** Records a message in the current transaction. Returns null for a repeat. */
  private Received recordIfNew(String group, Object message) {
    return database.inTransaction(
        () -> {
          Assert.hasLength(group, "txsvc: the consumer group must not be null or empty");
          Received received = Received.of(group, message, payloads.get());

          if (received.id == null) {
            warnOfMissingId(group);
            return received;
          }

          return table.record(group, received) ? received : null;
        });
  }

  private void warnOfMissingId(String group) {
    if (warnedGroups.add(group)) {
      LOG.warn(
          "txsvc: the group "
              + group
              + " gets messages without an id of their own, so the inbox cannot recognize their"
              + " copies. Their producer must not copy the headers ROCKET_MQ_* or rocketmq_*");
    }
  }
}
