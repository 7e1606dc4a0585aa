import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Sends a received message on to another topic, and then fails. It ends when the retry comes, and
 * prints the topic and the id of both deliveries. Arguments: NAMESERVERS GROUP FROM TO
 */
final class PassOn {
    private static final int TIMEOUT_MILLIS = 30_000;

    private PassOn() {
    }

    public static void main(String[] args) {
        try {
            start(args[0], args[1], args[2], args[3]);
        } catch (Exception e) {
            fail(e);
        }
    }

    private static void start(String nameservers, String group, String from, String to) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(group);
        producer.setNamesrvAddr(nameservers);
        producer.setMqClientApiTimeout(TIMEOUT_MILLIS);
        producer.start();

        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(nameservers);
        consumer.setMqClientApiTimeout(TIMEOUT_MILLIS);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(from, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            MessageExt message = messages.get(0);
            System.out.println("got " + message.getTopic() + " " + message.getMsgId());
            if (message.getReconsumeTimes() > 0) {
                Runtime.getRuntime().halt(0);
            }

            passOn(producer, message, to);
            message.setTopic(from);

            context.setDelayLevelWhenNextConsume(1);
            return ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        consumer.start();
    }

    private static void passOn(DefaultMQProducer producer, MessageExt message, String topic) {
        try {
            message.setTopic(topic);
            producer.send(message, TIMEOUT_MILLIS);
        } catch (Exception e) {
            fail(e);
        }
    }

    private static void fail(Exception e) {
        e.printStackTrace();
        Runtime.getRuntime().halt(1); // the clients' threads would go on
    }
}
