import com.sun.management.OperatingSystemMXBean;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Runs transactions that do nothing, and prints how many there were after the warm-up, how long they took, and the CPU time of this process,
 * both in nanoseconds.
 *
 * Arguments: NAMESERVER TOPIC THREADS WARM-MS DURATION-MS
 */
public final class Transactions implements TransactionListener {
    private static final byte[] BODY =
        "{\"customer\":\"customer-7\",\"currency\":\"EUR\",\"items\":[{\"sku\":\"tea\",\"quantity\":2,\"amount_minor\":450}]}"
            .getBytes(StandardCharsets.UTF_8);

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        return LocalTransactionState.COMMIT_MESSAGE;
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return LocalTransactionState.COMMIT_MESSAGE;
    }

    public static void main(String[] args) throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer("bench-java-producer");
        producer.setNamesrvAddr(args[0]);
        producer.setSendMsgTimeout(60000); // for a machine that does much else
        producer.setTransactionListener(new Transactions());
        producer.start();
        AtomicLong count = new AtomicLong();
        AtomicBoolean failed = new AtomicBoolean();
        for (int i = 0; i < Integer.parseInt(args[2]); i++) {
            Thread worker = new Thread(() -> {
                try {
                    for (int n = 0; ; n++) {
                        Message message = new Message(args[1], BODY);
                        message.putUserProperty("SHARDING_KEY", "customer-" + n % 1000);
                        producer.sendMessageInTransaction(message, null);
                        count.incrementAndGet();
                    }
                } catch (Exception e) {
                    e.printStackTrace();
                    failed.set(true);
                }
            });
            worker.setDaemon(true);
            worker.start();
        }
        OperatingSystemMXBean system = (OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
        Thread.sleep(Long.parseLong(args[3]));
        long began = System.nanoTime(), before = count.get(), cpu = system.getProcessCpuTime();
        Thread.sleep(Long.parseLong(args[4]));
        System.out.println((count.get() - before) + " " + (System.nanoTime() - began) + " " + (system.getProcessCpuTime() - cpu));
        System.exit(failed.get() ? 1 : 0);
    }
}
