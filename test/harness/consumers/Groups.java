import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;

/** Starts and stops push consumers as standard input says, and prints each message that they get. */
class Groups {
    private static final int MAX_STARTS = 5;

    public static void main(String[] args) {
        Map<String, List<DefaultMQPushConsumer>> running = new HashMap<>();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

        try {
            for (String line = in.readLine(); line != null; line = in.readLine()) {
                String[] words = line.split(" ");
                if (words[0].equals("start")) {
                    DefaultMQPushConsumer consumer = startWithRetries(words[1], words[2], MessageModel.valueOf(words[3]), words[4].split(","));
                    running.computeIfAbsent(words[1], group -> new ArrayList<>()).add(consumer);
                } else if (words[0].equals("stop-oldest")) {
                    running.get(words[1]).remove(0).shutdown();
                } else {
                    running.remove(words[1]).forEach(DefaultMQPushConsumer::shutdown);
                }
                System.out.println("done");
            }
        } catch (Exception e) {
            e.printStackTrace();
        }

        Runtime.getRuntime().halt(0); // the clients' threads would go on
    }

    /** Tries several times, because the client gives up if its first request to the name server fails. */
    private static DefaultMQPushConsumer startWithRetries(String group, String address, MessageModel model, String[] topics)
            throws MQClientException, InterruptedException {
        for (int starts = 1; ; starts++) {
            try {
                return start(group, address, model, topics);
            } catch (IllegalStateException e) {
                if (starts == MAX_STARTS) {
                    throw e;
                }
                Thread.sleep(1000);
            }
        }
    }

    private static DefaultMQPushConsumer start(String group, String address, MessageModel model, String[] topics) throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(address);
        // A broadcasting consumer finds its offsets by this name.
        consumer.setInstanceName(model == MessageModel.BROADCASTING ? group : group + "#" + System.nanoTime());
        consumer.setMessageModel(model);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setAwaitTerminationMillisWhenShutdown(30_000);

        // One thread handles the messages of each queue in their order.
        consumer.setConsumeThreadMin(1);
        consumer.setConsumeThreadMax(1);

        for (String topic : topics) {
            consumer.subscribe(topic, "*");
        }
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> print(group, message));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();

        return consumer;
    }

    private static void print(String group, MessageExt message) {
        String queue = message.getBrokerName() + ":" + message.getQueueId();
        String id = Objects.toString(message.getProperty("TX_ID"), message.getMsgId());
        String origin = Objects.toString(message.getProperty("origin"), "");

        System.out.println(String.join("\t", "message", group, message.getTopic(), queue, id, message.getMsgId(), origin));
    }
}
