package io.github.txsvc.spring;

import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.WeakHashMap;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.jdbc.datasource.JdbcTransactionObjectSupport;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Notes the end of a transaction. During the callbacks after the end, Spring still reports an
 * active transaction, and lets other transactional methods join it.
 */
final class CommitMark implements TransactionSynchronization {
  /** The connection holders of the transactions that have ended. */
  private static final Set<Object> ENDED =
      Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

  private final Object holder;

  private CommitMark(Object holder) {
    this.holder = holder;
  }

  /** Gives each new transaction a mark. It needs Spring 6.1. */
  static final class Listener implements TransactionExecutionListener, BeanPostProcessor {
    /** Spring Boot gives listeners only to the transaction manager that it creates. */
    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
      if (bean instanceof ConfigurableTransactionManager) {
        ConfigurableTransactionManager manager = (ConfigurableTransactionManager) bean;
        Set<TransactionExecutionListener> listeners =
            new LinkedHashSet<>(manager.getTransactionExecutionListeners());

        listeners.add(this);
        manager.setTransactionExecutionListeners(new ArrayList<>(listeners));
      }

      return bean;
    }

    @Override
    public void afterBegin(TransactionExecution execution, Throwable failure) {
      if (failure != null
          || !execution.isNewTransaction()
          || !(execution instanceof DefaultTransactionStatus)
          || !TransactionSynchronizationManager.isSynchronizationActive()) {
        return;
      }

      Object transaction = ((DefaultTransactionStatus) execution).getTransaction();
      if (transaction instanceof JdbcTransactionObjectSupport) {
        mark((JdbcTransactionObjectSupport) transaction);
      }
    }
  }

  private static void mark(JdbcTransactionObjectSupport transaction) {
    if (!transaction.hasConnectionHolder()) {
      return;
    }

    Object holder = transaction.getConnectionHolder();
    ENDED.remove(holder); // an application can bind one holder for several transactions
    TransactionSynchronizationManager.registerSynchronization(new CommitMark(holder));
  }

  /** Reports whether the transaction of this connection holder has ended. */
  static boolean isSet(Object holder) {
    return ENDED.contains(holder);
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void afterCommit() {
    ENDED.add(holder);
  }

  @Override
  public void afterCompletion(int status) {
    ENDED.add(holder);
  }
}
