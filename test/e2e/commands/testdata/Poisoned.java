import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Runs push consumers of the classic and the gRPC client, as standard input says. They fail the transaction
 * "poison" until the command "fix", and print each delivery. The arguments are name server, proxy and topic.
 */
class Poisoned {
    private static final String TAG = "created";

    private static volatile boolean isFixed;

    public static void main(String[] args) {
        Map<String, AutoCloseable> running = new HashMap<>();
        List<FutureTask<Void>> stopping = new ArrayList<>();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

        try {
            for (String line = in.readLine(); line != null; line = in.readLine()) {
                String[] words = line.split(" ");
                switch (words[0]) {
                    case "java" -> running.put(words[1], classic(args[0], args[2], words[1], Boolean.parseBoolean(words[2])));
                    case "grpc" -> running.put(words[1], grpc(args[1], args[2], words[1]));
                    case "stop" -> stopping.add(closeInBackground(running.remove(words[1])));
                    default -> {
                        for (FutureTask<Void> stop : stopping) {
                            stop.get();
                        }
                        isFixed = true;
                    }
                }
                System.out.println("done");
            }
        } catch (Exception e) {
            e.printStackTrace();
        }

        Runtime.getRuntime().halt(0); // the clients' threads would go on
    }

    /** A consumer of gRPC waits for its long polls, so all consumers stop at the same time. */
    private static FutureTask<Void> closeInBackground(AutoCloseable consumer) {
        FutureTask<Void> stop = new FutureTask<>(() -> {
            consumer.close();
            return null;
        });
        new Thread(stop).start();
        return stop;
    }

    private static AutoCloseable classic(String nameserver, String topic, String group, boolean isOrderly) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(nameserver);
        consumer.setInstanceName(group + "#" + System.nanoTime());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setMaxReconsumeTimes(2);
        consumer.subscribe(topic, TAG);

        if (isOrderly) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) ->
                    handle(group, messages) ? ConsumeOrderlyStatus.SUCCESS : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
                    handle(group, messages) ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        }
        consumer.start();

        return consumer::shutdown;
    }

    private static AutoCloseable grpc(String proxy, String topic, String group) throws Exception {
        ClientConfiguration configuration = ClientConfiguration.newBuilder()
                .setEndpoints(proxy).enableSsl(false).setRequestTimeout(Duration.ofSeconds(30)).build();

        return ClientServiceProvider.loadService().newPushConsumerBuilder().setClientConfiguration(configuration)
                .setConsumerGroup(group).setSubscriptionExpressions(Map.of(topic, new FilterExpression(TAG)))
                .setMessageListener(m -> handle(group, m.getTopic(), m.getMessageId().toString(), m.getProperties())
                        ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE)
                .build();
    }

    private static boolean handle(String group, List<MessageExt> messages) {
        MessageExt m = messages.get(0);
        return handle(group, m.getTopic(), m.getMsgId(), m.getProperties());
    }

    private static boolean handle(String group, String topic, String messageId, Map<String, String> properties) {
        boolean succeeds = isFixed || !"poison".equals(properties.get("TX_ID"));
        System.out.println(String.join(" ", group, topic, messageId, properties.get("TX_ID"), properties.get("SHARDING_KEY"),
                String.valueOf(succeeds)));
        return succeeds;
    }
}
