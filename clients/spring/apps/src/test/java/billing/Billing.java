package billing;

import io.github.txsvc.spring.TxsvcInbox;
import java.io.File;
import java.io.IOException;
import java.util.concurrent.CountDownLatch;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.MessageModel;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQPushConsumerLifecycleListener;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;

/** A consumer with three groups. BillingTest runs it in processes of their own. */
@SpringBootApplication
public class Billing {
  /** The payload. Its id tells the group billing how to fail. */
  public static class Order {
    public String id;
  }

  /** Runs the consumer until its standard input ends, so that it cannot outlive the test. */
  public static void main(String[] args) throws IOException {
    try {
      SpringApplication.run(Billing.class, args);
      System.in.read();
    } finally {
      Runtime.getRuntime().halt(1);
    }
  }

  abstract static class Listener
      implements RocketMQListener<MessageExt>, RocketMQPushConsumerLifecycleListener {
    @Autowired TxsvcInbox inbox;
    @Autowired JdbcTemplate jdbc;

    @Value("${instance}")
    String instance;

    @Override
    public void prepareStart(DefaultMQPushConsumer consumer) {
      consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
      consumer.setInstanceName(instance + "-" + consumer.getConsumerGroup());
      consumer.setMqClientApiTimeout(60_000);

      // The group gets its retry topic sooner.
      consumer.setHeartbeatBrokerInterval(1000);
      consumer.setPollNameServerInterval(1000);
    }

    void book(String group, Order order) {
      jdbc.update("insert into effect values (?, ?)", group, order.id);
    }
  }

  @Service
  @RocketMQMessageListener(
      topic = "${topic}",
      consumerGroup = "${groups}-billing",
      maxReconsumeTimes = 4,
      delayLevelWhenNextConsume = 1)
  static class Invoices extends Listener {
    @Override
    public void onMessage(MessageExt message) {
      inbox.once("billing", message, Order.class, order -> bill(order));
    }

    private void bill(Order order) throws IOException, InterruptedException {
      book("billing", order);

      if (order.id.startsWith("checked") && new File(order.id).createNewFile()) {
        throw new IOException("the first attempt fails");
      }
      if (order.id.startsWith("unchecked") && new File(order.id).createNewFile()) {
        throw new IllegalStateException("the first attempt fails");
      }
      if (order.id.startsWith("dead") && !new File("fixed").exists()) {
        throw new IOException("each attempt fails until the cause is fixed");
      }
      if (order.id.equals("killed") && new File(order.id).createNewFile()) {
        new File("kill-" + instance).createNewFile();
        new CountDownLatch(1).await();
      }
    }
  }

  /** This group is healthy. It notes where each delivery was stored, so a resend would show. */
  @Service
  @RocketMQMessageListener(topic = "${topic}", consumerGroup = "${groups}-shipping")
  static class Parcels extends Listener {
    @Override
    public void onMessage(MessageExt message) {
      if (message.getReconsumeTimes() == 0) {
        jdbc.update("insert into delivery values (?)", message.getCommitLogOffset());
      }

      inbox.once("shipping", message, Order.class, order -> book("shipping", order));
    }
  }

  @Service
  @RocketMQMessageListener(
      topic = "${topic}",
      consumerGroup = "${groups}-cache",
      messageModel = MessageModel.BROADCASTING)
  static class Caches extends Listener {
    @Override
    public void onMessage(MessageExt message) {
      inbox.once("cache/" + instance, message, Order.class, order -> refresh(order));
    }

    private void refresh(Order order) {
      book("cache/" + instance, order);
    }
  }
}
