import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** Runs consumers and a transactional producer of the official gRPC client, as standard input says. */
class Clients {
    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();

    /** Stands in for the shop's table of orders. */
    private static final Set<String> ORDERS = ConcurrentHashMap.newKeySet();

    private static Producer producer;
    private static String producerTopic;

    public static void main(String[] args) throws IOException {
        ClientConfiguration configuration = ClientConfiguration.newBuilder()
                .setEndpoints(args[0]).enableSsl(false).setRequestTimeout(Duration.ofSeconds(30)).build();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

        for (String line = in.readLine(); line != null; line = in.readLine()) {
            try {
                run(configuration, line.split(" "));
                System.out.println("done\t");
            } catch (ClientException | RuntimeException e) {
                System.out.println("done\t" + e.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    private static void run(ClientConfiguration configuration, String[] words) throws ClientException {
        switch (words[0]) {
            case "consume" -> consume(configuration, words[1]);
            case "produce" -> {
                producerTopic = words[1];
                producer = PROVIDER.newProducerBuilder().setClientConfiguration(configuration)
                        .setTopics(producerTopic).setTransactionChecker(Clients::check).build();
            }
            case "order" -> order(words[1], Boolean.parseBoolean(words[2]), Boolean.parseBoolean(words[3]));
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    /** The checker of docs/managed.md. */
    private static TransactionResolution check(MessageView message) {
        System.out.println("asked\t" + message.getBornHost());
        if (message.getBornHost().startsWith("txsvc@")) {
            return TransactionResolution.COMMIT;
        }
        return ORDERS.contains(message.getProperties().get("order"))
                ? TransactionResolution.COMMIT : TransactionResolution.ROLLBACK;
    }

    private static void order(String id, boolean commits, boolean ends) throws ClientException {
        Message message = PROVIDER.newMessageBuilder().setTopic(producerTopic).addProperty("order", id)
                .setBody(id.getBytes(StandardCharsets.UTF_8)).build();
        Transaction transaction = producer.beginTransaction();
        producer.send(message, transaction);

        if (commits) {
            ORDERS.add(id);
        }
        if (ends && commits) {
            transaction.commit();
        } else if (ends) {
            transaction.rollback();
        }
    }

    private static void consume(ClientConfiguration configuration, String topic) throws ClientException {
        SimpleConsumer consumer = PROVIDER.newSimpleConsumerBuilder().setClientConfiguration(configuration)
                .setConsumerGroup("group-" + topic).setAwaitDuration(Duration.ofSeconds(5))
                .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL)).build();

        new Thread(() -> {
            while (true) {
                try {
                    for (MessageView message : consumer.receive(32, Duration.ofSeconds(20))) {
                        print(message);
                        consumer.ack(message);
                    }
                } catch (ClientException | RuntimeException e) {
                    sleep(); // the proxy is down
                }
            }
        }).start();
    }

    private static void print(MessageView message) {
        Map<String, String> properties = message.getProperties();
        String messageId = message.getMessageId().toString();
        String id = properties.getOrDefault("TX_ID", properties.getOrDefault("order", messageId));
        System.out.println(String.join("\t", "message", message.getTopic(), id, messageId,
                properties.getOrDefault("SHARDING_KEY", "")));
    }

    private static void sleep() {
        try {
            Thread.sleep(200);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }
}
