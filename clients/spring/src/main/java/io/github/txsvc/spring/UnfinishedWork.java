package io.github.txsvc.spring;

import java.util.List;
import org.springframework.dao.InvalidDataAccessApiUsageException;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Makes the commit of the application's own transaction throw if it has recorded a message whose
 * work did not finish. The message would otherwise count as handled.
 */
final class UnfinishedWork implements TransactionSynchronization {
  private final InboxTable table;
  private final String group;
  private final Received message;

  private boolean usedSavepoint;
  private boolean checkAgain;
  private RuntimeException lateFailure;

  UnfinishedWork(InboxTable table, String group, Received message) {
    this.table = table;
    this.group = group;
    this.message = message;
  }

  /** Spring calls this from 6.2 on. Such a rollback may remove the message's row on purpose. */
  @Override
  public void savepointRollback(Object savepoint) {
    usedSavepoint = true;
  }

  @Override
  public void beforeCommit(boolean readOnly) {
    if (followsException() && !Rules.coverEveryException()) {
      throw new InvalidDataAccessApiUsageException(
          "txsvc: the work for a message has thrown an exception, so its transaction rolls back."
              + " Set rollbackFor = Throwable.class to get that exception instead of this one");
    }

    table.requireNoFailure(group, message, usedSavepoint);

    List<TransactionSynchronization> all = TransactionSynchronizationManager.getSynchronizations();
    checkAgain = !(all.get(all.size() - 1) instanceof UnfinishedWork);
  }

  /** Covers the work's own beforeCommit callbacks. Spring only logs an exception of this method. */
  @Override
  public void beforeCompletion() {
    try {
      if (checkAgain) {
        table.requireNoFailure(group, message, usedSavepoint);
      }
    } catch (RuntimeException failure) {
      lateFailure = failure;
    }
  }

  @Override
  public void afterCommit() {
    if (lateFailure != null) {
      throw lateFailure;
    }
  }

  /**
   * Reports whether Spring commits although a transactional method has thrown, as it does after a
   * checked exception. No callback learns of that, so only the stack shows it.
   */
  private static boolean followsException() {
    int endings = 0;

    for (StackTraceElement frame : new Throwable().getStackTrace()) {
      if (!frame.getClassName().startsWith("org.springframework.transaction.")) {
        continue;
      }

      String method = frame.getMethodName();
      if (method.equals("processCommit") || method.equals("processRollback")) {
        endings++;
      }
      if (method.equals("completeTransactionAfterThrowing")) {
        return endings == 1; // otherwise this transaction runs in a callback of the failed one
      }
    }

    return false;
  }

  /** Reads the rules of the current transactional method, which only a subclass may do. */
  private abstract static class Rules extends TransactionAspectSupport {
    /** If so, the method commits only after an exception that noRollbackFor names. */
    static boolean coverEveryException() {
      TransactionInfo current = currentTransactionInfo();
      TransactionAttribute rules = current == null ? null : current.getTransactionAttribute();

      return rules != null && rules.rollbackOn(new Throwable());
    }
  }
}
