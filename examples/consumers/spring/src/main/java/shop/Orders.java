package shop;

import io.github.txsvc.spring.TxsvcInbox;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.ConsumeMode;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQPushConsumerLifecycleListener;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;

@Service
@RocketMQMessageListener(topic = "orders", consumerGroup = Orders.GROUP, consumeMode = ConsumeMode.ORDERLY)
public class Orders implements RocketMQListener<MessageExt>, RocketMQPushConsumerLifecycleListener {
    static final String GROUP = "shop-spring";

    private final TxsvcInbox inbox;
    private final JdbcTemplate db;

    public Orders(TxsvcInbox inbox, JdbcTemplate db) {
        this.inbox = inbox;
        this.db = db;
    }

    /** By default, a new group can skip older messages, and those that arrive during its start. */
    @Override
    public void prepareStart(DefaultMQPushConsumer consumer) {
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
    }

    @Override
    public void onMessage(MessageExt message) {
        // After any exception, the work rolls back, the queue waits, and this message comes again.
        inbox.once(GROUP, message, () -> work(message));
    }

    /** Your code takes the place of this method. */
    private void work(MessageExt message) {
        db.update("insert into handled (shard_key, body) values (?, ?)", message.getProperty("SHARDING_KEY"), message.getBody());
    }
}
