package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.txsvc.spring.TxsvcInbox;
import io.github.txsvc.spring.TxsvcTemplate;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.apache.rocketmq.common.message.MessageExt;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.beans.factory.support.DefaultListableBeanFactory;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.IsolationLevelDataSourceAdapter;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.jdbc.datasource.UserCredentialsDataSourceAdapter;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** The library stays atomic with Spring's wrappers of a data source, whoever gets them. */
class WrappersTest extends WithPool {
  private final String name = UUID.randomUUID().toString();
  private final MessageExt message = InboxTest.message("orders", "AB", null);

  /** Returns the data sources of the library and of the transaction manager. */
  static Stream<Arguments> pairs() {
    IsolationLevelDataSourceAdapter isolated = new IsolationLevelDataSourceAdapter();
    isolated.setTargetDataSource(pool);
    UserCredentialsDataSourceAdapter credentials = new UserCredentialsDataSourceAdapter();
    credentials.setTargetDataSource(pool);
    DataSource lazy = new LazyConnectionDataSourceProxy(pool);
    DataSource aware = new TransactionAwareDataSourceProxy(pool);
    DataSource sibling = new DelegatingDataSource(pool);

    return Stream.of(
            aware,
            lazy,
            new DelegatingDataSource(pool),
            isolated,
            credentials,
            routing(Map.of("a", pool), () -> "a"),
            new TransactionAwareDataSourceProxy(lazy),
            new LazyConnectionDataSourceProxy(aware),
            new LazyConnectionDataSourceProxy(routing(Map.of("a", isolated), () -> "a")))
        .flatMap(
            wrapper ->
                Stream.of(
                    Arguments.of(wrapper, pool),
                    Arguments.of(pool, wrapper),
                    Arguments.of(wrapper, wrapper),
                    Arguments.of(wrapper, sibling)));
  }

  @AfterEach
  void nothingStaysBound() {
    assertThat(TransactionSynchronizationManager.getResourceMap()).isEmpty();
    assertThat(pool.getHikariPoolMXBean().getActiveConnections()).isZero();
  }

  @ParameterizedTest(autoCloseArguments = false)
  @MethodSource("pairs")
  void messageCommitsWithTheRows(DataSource library, DataSource managed) {
    TxsvcTemplate txsvc = new TxsvcTemplate(library);

    for (boolean commits : List.of(false, true)) {
      transactionOn(managed)
          .executeWithoutResult(
              status -> {
                addEffect(managed, name);
                txsvc.publish("orders", "x", name);
                addEffect(library, name);
                txsvc.publish("orders", "x", name);
                if (!commits) {
                  status.setRollbackOnly();
                }
              });

      assertThat(List.of(effects(name), messages())).containsOnly(commits ? 2 : 0);
    }
  }

  @ParameterizedTest(autoCloseArguments = false)
  @MethodSource("pairs")
  void inboxCommitsWithTheRows(DataSource library, DataSource managed) {
    DefaultListableBeanFactory beans = new DefaultListableBeanFactory();
    beans.registerSingleton("manager", new JdbcTransactionManager(managed));
    TxsvcInbox inbox = new TxsvcInbox(library);
    inbox.setBeanFactory(beans);

    assertOnce(inbox, managed, library);
  }

  @ParameterizedTest(autoCloseArguments = false)
  @MethodSource("pairs")
  void inboxWithoutBeansJoins(DataSource library, DataSource managed) {
    TxsvcInbox inbox = new TxsvcInbox(library);

    transactionOn(managed)
        .executeWithoutResult(
            status -> {
              assertThat(inbox.once(name, message, () -> addEffect(managed, name))).isTrue();
              status.setRollbackOnly();
            });

    assertOnce(inbox, library, pool);
  }

  @Test
  void singleConnection() {
    SingleConnectionDataSource single = new SingleConnectionDataSource(URL, true);
    try (single) {
      messageCommitsWithTheRows(new TransactionAwareDataSourceProxy(single), single);
      new WrappersTest().messageCommitsWithTheRows(single, single);
      new WrappersTest().inboxCommitsWithTheRows(single, new DelegatingDataSource(single));
    }
  }

  @Test
  void innerTransactionHasItsOwnMessages() {
    TxsvcTemplate txsvc = new TxsvcTemplate(new LazyConnectionDataSourceProxy(pool));
    TransactionTemplate inner = transactionOn(pool);
    inner.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);

    transactionOn(pool)
        .executeWithoutResult(
            status -> {
              txsvc.publish("orders", "undone", name);
              inner.execute(own -> txsvc.publish("orders", "kept", name));
              txsvc.publish("orders", "undone", name);
              status.setRollbackOnly();
            });

    assertThat(messages()).isOne();
  }

  @Test
  void refusesChangesOutsideTheTransaction() {
    DataSource lazy = new LazyConnectionDataSourceProxy(pool);
    Runnable work =
        () -> {
          addEffect(lazy, name);
          new TxsvcTemplate(lazy).publish("orders", "x", name);
        };

    assertThatThrownBy(() -> transactionOn(pool).executeWithoutResult(status -> work.run()))
        .hasMessageContaining("outside the transaction");
  }

  @Test
  void refusesTheRouteToAnotherDatabase() {
    DataSource other = routing(Map.of("a", pool, "b", new DriverManagerDataSource(URL)), () -> "b");

    for (List<DataSource> pair : List.of(List.of(other, pool), List.of(pool, other))) {
      TxsvcTemplate txsvc = new TxsvcTemplate(pair.get(0));
      TransactionTemplate transaction = transactionOn(pair.get(1));

      assertThatThrownBy(() -> transaction.execute(status -> txsvc.publish("orders", "x")))
          .hasMessageContaining("no transaction runs on its data source");
    }
  }

  private void assertOnce(TxsvcInbox inbox, DataSource one, DataSource other) {
    TxsvcInbox.Work work =
        () -> {
          addEffect(one, name);
          addEffect(other, name);
        };
    TxsvcInbox.Work failing =
        () -> {
          work.run();
          throw new IOException();
        };

    assertThatThrownBy(() -> inbox.once(name, message, failing))
        .hasCauseInstanceOf(IOException.class);
    assertThat(effects(name)).isZero();

    assertThat(inbox.once(name, message, work)).isTrue();
    assertThat(inbox.once(name, message, work)).isFalse();
    assertThat(effects(name)).isEqualTo(2);
  }

  private int messages() {
    String count = "select count(*) from txsvc.unsent where shard_key = ?";
    return jdbc.queryForObject(count, Integer.class, name);
  }

  private static TransactionTemplate transactionOn(DataSource dataSource) {
    return new TransactionTemplate(new JdbcTransactionManager(dataSource));
  }

  private static DataSource routing(Map<Object, Object> targets, Supplier<String> key) {
    AbstractRoutingDataSource routing =
        new AbstractRoutingDataSource() {
          @Override
          protected Object determineCurrentLookupKey() {
            return key.get();
          }
        };
    routing.setTargetDataSources(targets);
    routing.afterPropertiesSet();

    return routing;
  }
}
