package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import com.alibaba.cloud.stream.binder.rocketmq.support.RocketMQMessageConverterSupport;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import io.github.txsvc.spring.TxsvcInbox;
import jakarta.persistence.EntityManager;
import java.io.IOException;
import java.lang.reflect.UndeclaredThrowableException;
import java.nio.charset.StandardCharsets;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.support.RocketMQMessageConverter;
import org.apache.rocketmq.spring.support.RocketMQUtil;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.support.DefaultListableBeanFactory;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.core.ParameterizedTypeReference;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.messaging.Message;
import org.springframework.messaging.converter.CompositeMessageConverter;
import org.springframework.messaging.converter.MappingJackson2MessageConverter;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** The work's effect is an entity of JPA, so it needs the application's transaction manager. */
@SpringBootTest
class OnceTest {
  record Order(String orderId, LocalDate day) {}

  private static final String JSON = "{\"orderId\": \"茶\", \"day\": \"2026-01-02\", \"new\": 1}";
  private static final Order ORDER = new Order("茶", LocalDate.of(2026, 1, 2));

  @Autowired TxsvcInbox inbox;
  @Autowired DataSource dataSource;
  @Autowired PlatformTransactionManager jpa;
  @Autowired TransactionTemplate transaction;
  @Autowired JdbcTemplate jdbc;
  @Autowired EntityManager entities;

  private final String group = UUID.randomUUID().toString();
  private final MessageExt message = message(JSON);

  static Stream<Throwable> failures() {
    return Stream.of(
        new IOException(),
        new Throwable(),
        new InterruptedException(),
        new IllegalStateException(),
        new AssertionError());
  }

  @ParameterizedTest
  @MethodSource("failures")
  void anyFailureRollsBack(Throwable failure) {
    Throwable thrown = catchThrowable(() -> inbox.once(group, message, () -> buyAndThrow(failure)));

    assertThat(Thread.interrupted()).isEqualTo(failure instanceof InterruptedException);
    assertThat(thrown instanceof UndeclaredThrowableException ? thrown.getCause() : thrown)
        .isSameAs(failure);
    assertRetryHasOneEffect();
  }

  @Test
  void failureRollsBackTheCallersTransaction() {
    Runnable listener =
        () ->
            catchThrowable(() -> inbox.once(group, message, () -> buyAndThrow(new IOException())));

    assertThatThrownBy(() -> transaction.executeWithoutResult(status -> listener.run()))
        .isInstanceOf(UnexpectedRollbackException.class);
    assertRetryHasOneEffect();
  }

  @Test
  void caughtErrorOfTheDatabaseIsNoSuccess() {
    TransactionSynchronization listener =
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean readOnly) {
            catchAnError();
          }
        };
    List<TxsvcInbox.Work> works =
        List.of(
            this::catchAnError,
            () -> TransactionSynchronizationManager.registerSynchronization(listener));

    for (TxsvcInbox.Work work : works) {
      for (MessageExt received : List.of(message, InboxTest.message("orders", null, null))) {
        assertThatThrownBy(() -> inbox.once(group, received, work))
            .hasMessageContaining("the work has caught an error of the database");
      }
    }
    assertRetryHasOneEffect();
  }

  @Test
  void convertsLikeTheStarter() {
    List<Object> got = new ArrayList<>();
    ParameterizedTypeReference<List<Order>> orders = new ParameterizedTypeReference<>() {};
    Message<?> spring = RocketMQUtil.convertToSpringMessage(message);
    Message<?> converted = MessageBuilder.createMessage(ORDER, spring.getHeaders());

    inbox.once(group, message, Order.class, got::add);
    inbox.once(group, message, Order.class, got::add);
    inbox.once(group, message("[" + JSON + "]"), orders, got::add);
    inbox.once(group, message("茶"), String.class, got::add);
    inbox.once(group, message("x"), byte[].class, got::add);
    inbox.once(group, message("7"), long.class, got::add);
    inbox.once(group + "-spring", spring, Order.class, got::add);
    inbox.once(group + "-converted", converted, Order.class, got::add);
    inbox.once(group + "-converted", converted, Order.class, got::add);

    assertThat(got).containsExactly(ORDER, List.of(ORDER), "茶", new byte[] {'x'}, 7L, ORDER, ORDER);
  }

  @Test
  @SuppressWarnings("removal") // RocketMQ's starter converts with Jackson 2
  void findsTheApplicationsBeans() {
    RocketMQMessageConverter converter = new RocketMQMessageConverter();
    CompositeMessageConverter all = (CompositeMessageConverter) converter.getMessageConverter();
    ((MappingJackson2MessageConverter) all.getConverters().get(2))
        .getObjectMapper()
        .setPropertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE);

    DefaultListableBeanFactory beans = new DefaultListableBeanFactory();
    beans.registerSingleton("converter", converter);
    beans.registerSingleton(
        "other", new DataSourceTransactionManager(new DriverManagerDataSource()));
    beans.registerSingleton("jpa", jpa);
    inbox = new TxsvcInbox(dataSource);
    inbox.setBeanFactory(beans);

    inbox.once(
        group,
        message("{\"order_id\": \"o-7\"}"),
        Order.class,
        order -> {
          assertThat(order.orderId()).isEqualTo("o-7");
          buy();
        });

    assertThat(purchases()).isOne();
  }

  @Test
  void errorsSayWhatToDoAndHideTheBody() {
    Throwable thrown =
        catchThrowable(() -> inbox.once(group, message("secret"), Order.class, order -> buy()));
    assertThat(thrown).hasNoCause().hasMessageContaining("cannot convert the body to shop.");
    assertThat(thrown).hasMessageNotContaining("secret");

    assertThatThrownBy(() -> inbox.once(group, ORDER, this::buy))
        .hasMessageContaining("Implement RocketMQListener<MessageExt>");
  }

  @Test
  void messagesThatShareAnIdAreNoCopies() {
    MessageExt tagged = message("a");
    tagged.setTags("paid");
    MessageExt keyed = message("a");
    keyed.setKeys("o-8 o-7");

    for (MessageExt each :
        List.of(message("a"), message("b"), tagged, keyed, derived("c"), derived("d"))) {
      assertThat(isNew(each)).isTrue();
      assertThat(isNew(each)).isFalse();
      assertThat(isNew(RocketMQUtil.convertToSpringMessage(each))).isFalse();
      assertThat(isNew(RocketMQMessageConverterSupport.convertMessage2Spring(each))).isFalse();
    }

    String manualsDigest = "encode(sha256(E'\\no-7 o-8\\na'), 'hex')";
    String call = "select txsvc_inbox.is_new(?, 'orders', 'AB', " + manualsDigest + ")";
    assertThat(jdbc.queryForObject(call, Boolean.class, group)).isFalse();
  }

  @Test
  void rowsWithOnlyAnIdCount() {
    String call = "select txsvc_inbox.first_time(?, 'orders', 'AB')";
    assertThat(jdbc.queryForObject(call, Boolean.class, group)).isTrue();
    assertThat(isNew(message)).isFalse();
    assertThat(isNew(message)).isFalse();

    assertThat(inbox.once(group + "-new", message, () -> {})).isTrue();
    assertThat(jdbc.queryForObject(call, Boolean.class, group + "-new")).isFalse();
  }

  private void assertRetryHasOneEffect() {
    assertThat(purchases()).isZero();
    assertThat(inbox.once(group, message, this::buy)).isTrue();
    assertThat(inbox.once(group, message, this::buy)).isFalse();
    assertThat(purchases()).isOne();
  }

  private boolean isNew(Object received) {
    return inbox.once(group, received, () -> {});
  }

  private void buy() {
    Purchase purchase = new Purchase();
    purchase.id = group;
    entities.persist(purchase);
  }

  private void buyAndThrow(Throwable failure) throws Throwable {
    buy();
    entities.flush();
    throw failure;
  }

  private void catchAnError() {
    assertThat(catchThrowable(() -> jdbc.execute("select 1 / 0"))).isNotNull();
  }

  private int purchases() {
    return jdbc.queryForObject("select count(*) from purchase where id = ?", Integer.class, group);
  }

  /** Returns a message into which its producer has copied the properties of txsvc's message. */
  private static MessageExt derived(String body) {
    MessageExt derived = message(body);
    MessageAccessor.putProperty(derived, "TX_ID", "o-7");
    MessageAccessor.putProperty(derived, "__transactionId__", "CD");
    return derived;
  }

  private static MessageExt message(String body) {
    MessageExt message = new MessageExt();
    message.setTopic("orders");
    message.setMsgId("AB");
    message.setBody(body.getBytes(StandardCharsets.UTF_8));
    MessageAccessor.putProperty(message, "UNIQ_KEY", "AB");
    return message;
  }
}
