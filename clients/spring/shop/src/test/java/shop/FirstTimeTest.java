package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import io.github.txsvc.spring.TxsvcInbox;
import java.io.IOException;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** A message that firstTime has recorded counts as handled only if its work has finished. */
class FirstTimeTest extends WithPool {
  /** Runs some work in transactional methods. */
  static class Listener {
    @Transactional
    public void plain(TxsvcInbox.Work work) throws Throwable {
      work.run();
    }

    @Transactional(rollbackFor = Throwable.class, noRollbackFor = InterruptedException.class)
    public void withRules(TxsvcInbox.Work work) throws Throwable {
      work.run();
    }

    @Transactional(propagation = Propagation.NESTED)
    public void nested(TxsvcInbox.Work work) throws Throwable {
      work.run();
    }

    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void apart(TxsvcInbox.Work work) throws Throwable {
      work.run();
    }
  }

  private final TxsvcInbox inbox = new TxsvcInbox(pool);
  private final Listener listener = newListener();
  private final String group = UUID.randomUUID().toString();

  @Test
  void checkedExceptionRollsBack() throws Throwable {
    TxsvcInbox.Work failing = () -> handleAndThrow(new IOException());

    assertThatThrownBy(() -> listener.plain(failing)).hasMessageContaining("rolls back");
    assertThatThrownBy(() -> listener.plain(() -> listener.plain(failing)))
        .hasMessageContaining("rolls back");
    assertRetryHasOneEffect();
  }

  @Test
  void ownRulesDecide() {
    assertThatThrownBy(() -> listener.withRules(() -> handleAndThrow(new IOException())))
        .isInstanceOf(IOException.class);
    assertThat(effects(group)).isZero();

    assertThatThrownBy(() -> listener.withRules(() -> handleAndThrow(new InterruptedException())))
        .isInstanceOf(InterruptedException.class);
    assertThat(effects(group)).isOne();
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void caughtErrorOfTheDatabaseIsNoSuccess(boolean inCallback) throws Throwable {
    TransactionSynchronization catching =
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            assertThat(catchThrowable(() -> jdbc.execute("select 1 / 0"))).isNotNull();
          }
        };
    TxsvcInbox.Work work =
        () -> {
          handle();
          if (inCallback) {
            TransactionSynchronizationManager.registerSynchronization(catching);
          } else {
            catching.beforeCommit(false);
          }
        };

    assertThatThrownBy(() -> listener.plain(work)).hasMessageContaining("has caught an error");
    assertRetryHasOneEffect();
  }

  @Test
  void savepointUndoesOneMessage() throws Throwable {
    TxsvcInbox.Work failing = () -> handleAndThrow(new IllegalStateException());
    listener.plain(() -> catchThrowable(() -> listener.nested(failing)));

    assertRetryHasOneEffect();
  }

  @Test
  void failureOfAnotherTransactionDoesNotCount() {
    TransactionSynchronization handling =
        new TransactionSynchronization() {
          @Override
          public void afterCompletion(int status) {
            catchThrowable(() -> listener.apart(() -> handle()));
          }
        };
    TxsvcInbox.Work other =
        () -> {
          TransactionSynchronizationManager.registerSynchronization(handling);
          throw new IOException();
        };

    assertThatThrownBy(() -> listener.plain(other)).isInstanceOf(IOException.class);
    assertThat(effects(group)).isOne();
  }

  private void assertRetryHasOneEffect() throws Throwable {
    assertThat(effects(group)).isZero();
    listener.plain(this::handle);
    listener.plain(this::handle);
    assertThat(effects(group)).isOne();
  }

  private void handle() {
    if (inbox.firstTime(group, InboxTest.message("orders", "AB", null))) {
      addEffect(pool, group);
    }
  }

  private void handleAndThrow(Throwable failure) throws Throwable {
    handle();
    throw failure;
  }

  private Listener newListener() {
    TransactionManager manager = new JdbcTransactionManager(pool);
    ProxyFactory proxy = new ProxyFactory(new Listener());
    proxy.addAdvice(
        new TransactionInterceptor(manager, new AnnotationTransactionAttributeSource()));

    return (Listener) proxy.getProxy();
  }
}
