import com.sun.net.httpserver.HttpServer;
import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.RecordChangeEvent;
import io.debezium.engine.format.ChangeEventFormat;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * A contender of the benchmark: Debezium's engine with the outbox event router reads the table bench.outboxevent, and RocketMQ's producer sends
 * what it finds, in batches for each queue, which the hash of the key picks. A batch of the engine is done when all of its messages are stored.
 *
 * Arguments: PORT NAMESERVERS DATABASE-HOST DATABASE-PORT DATABASE USER PASSWORD DIRECTORY
 */
public final class Debezium {
    private static final int BATCH = 256; // messages that are sent at once
    private static final int MAX_RESENDS = 5;

    private final DefaultMQProducer producer = new DefaultMQProducer("bench-debezium");
    private final String topic = "bench-debezium";
    private final List<MessageQueue> queues;

    private Debezium(String nameservers) throws Exception {
        producer.setNamesrvAddr(nameservers);
        producer.start();
        queues = producer.fetchPublishMessageQueues(topic);
    }

    private void handle(List<RecordChangeEvent<SourceRecord>> events, DebeziumEngine.RecordCommitter<RecordChangeEvent<SourceRecord>> committer)
        throws InterruptedException {
        List<List<Message>> byQueue = new ArrayList<>();
        for (int i = 0; i < queues.size(); i++) {
            byQueue.add(new ArrayList<>());
        }
        for (RecordChangeEvent<SourceRecord> event : events) {
            SourceRecord record = event.record();
            if (record.value() instanceof String body) { // heartbeats have none
                String key = String.valueOf(record.key());
                Message message = new Message(topic, "", record.headers().lastWithName("id").value().toString(), body.getBytes(StandardCharsets.UTF_8));
                message.putUserProperty("SHARDING_KEY", key);
                byQueue.get(Math.floorMod(key.hashCode(), queues.size())).add(message);
            }
        }
        send(byQueue);
        for (RecordChangeEvent<SourceRecord> event : events) {
            committer.markProcessed(event);
        }
        committer.markBatchFinished();
    }

    private void send(List<List<Message>> byQueue) throws InterruptedException {
        AtomicReference<Throwable> failed = new AtomicReference<>();
        for (int from = 0; ; from += BATCH) { // those of a queue one after the other, because brokers may change the order of batches that come together
            List<Integer> next = new ArrayList<>();
            for (int i = 0; i < byQueue.size(); i++) {
                if (byQueue.get(i).size() > from) {
                    next.add(i);
                }
            }
            if (next.isEmpty()) {
                return;
            }
            CountDownLatch done = new CountDownLatch(next.size());
            Map<MessageQueue, List<Message>> unsent = new ConcurrentHashMap<>();
            for (int i : next) {
                List<Message> all = byQueue.get(i);
                List<Message> batch = all.subList(from, Math.min(from + BATCH, all.size()));
                SendCallback callback = new SendCallback() {
                    @Override
                    public void onSuccess(SendResult result) {
                        if (result.getSendStatus() != SendStatus.SEND_OK) {
                            failed.set(new IllegalStateException(result.toString()));
                        }
                        done.countDown();
                    }

                    @Override
                    public void onException(Throwable e) {
                        e.printStackTrace();
                        unsent.put(queues.get(i), batch);
                        done.countDown();
                    }
                };
                try {
                    producer.send(batch, queues.get(i), callback, 30_000);
                } catch (Exception e) {
                    callback.onException(e);
                }
            }
            done.await();
            if (failed.get() != null) {
                throw new IllegalStateException("sending", failed.get());
            }
            unsent.forEach(this::resend);
        }
    }

    /** A busy broker refuses requests that have waited for 200 ms, and the producer retries no batch for a chosen queue. */
    private void resend(MessageQueue queue, List<Message> batch) {
        for (int tries = 1; ; tries++) {
            try {
                SendResult result = producer.send(batch, queue, 30_000);
                if (result.getSendStatus() != SendStatus.SEND_OK) {
                    throw new IllegalStateException(result.toString());
                }
                return;
            } catch (Exception e) {
                if (tries == MAX_RESENDS) {
                    throw new IllegalStateException("resending", e);
                }
            }
        }
    }

    public static void main(String[] args) throws Exception {
        Debezium contender = new Debezium(args[1]);
        Properties config = new Properties();
        config.put("name", "bench");
        config.put("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        config.put("offset.storage", "org.apache.kafka.connect.storage.FileOffsetBackingStore");
        config.put("offset.storage.file.filename", args[7] + "/debezium.offsets");
        config.put("offset.flush.interval.ms", "1000");
        config.put("database.hostname", args[2]);
        config.put("database.port", args[3]);
        config.put("database.dbname", args[4]);
        config.put("database.user", args[5]);
        config.put("database.password", args[6]);
        config.put("topic.prefix", "bench");
        config.put("plugin.name", "pgoutput");
        config.put("slot.name", "bench_debezium");
        config.put("publication.autocreate.mode", "filtered");
        config.put("table.include.list", "bench.outboxevent");
        config.put("snapshot.mode", "no_data");
        config.put("poll.interval.ms", "1"); // the default, 500, is for how long an idle connector sleeps at most
        config.put("transforms", "outbox");
        config.put("transforms.outbox.type", "io.debezium.transforms.outbox.EventRouter");

        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0])), 0);
        DebeziumEngine<RecordChangeEvent<SourceRecord>> engine = DebeziumEngine.create(ChangeEventFormat.of(Connect.class))
            .using(config)
            .using(new DebeziumEngine.ConnectorCallback() {
                @Override
                public void pollingStarted() {
                    server.start();
                }
            })
            .using((success, message, error) -> {
                System.err.println(message);
                if (error != null) {
                    error.printStackTrace();
                    System.exit(1);
                }
            })
            .notifying(contender::handle)
            .build();
        server.createContext("/readyz", exchange -> {
            exchange.sendResponseHeaders(200, -1);
            exchange.close();
        });
        Thread running = new Thread(engine, "engine");
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            try {
                engine.close();
                running.join(TimeUnit.SECONDS.toMillis(10));
            } catch (Exception e) {
                e.printStackTrace();
            }
        }));
        running.start();
    }
}
