import com.alibaba.fastjson2.JSON;
import com.alibaba.fastjson2.JSONObject;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.Objects;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * The same as inbox.go and orders.go, with the Java client and JDBC: consumes orders, each once, in the order of their keys.
 * Messages that are set aside are dealt with again by the Go program's retry.
 *
 * <p>Arguments: NAMESERVERS TOPIC GROUP JDBC-URL
 */
public final class Inbox {
    private final String url;
    private final String group;

    private Inbox(String group, String url) {
        this.group = group;
        this.url = url;
    }

    public static void main(String[] args) throws Exception {
        // If the name server does not answer, the client gives up, and its threads keep an idle process alive.
        while (true) {
            try {
                start(args);
                return;
            } catch (IllegalStateException e) {
                System.err.println("failed to start; retrying: " + e.getMessage());
                Thread.sleep(1000);
            }
        }
    }

    private static void start(String[] args) throws Exception {
        Inbox inbox = new Inbox(args[2], args[3]);
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(args[2]);
        consumer.setNamesrvAddr(args[0]);
        // The broker keeps the queues of a consumer that died for a minute, and gives them back at once to one of the same name.
        consumer.setInstanceName(System.getenv().getOrDefault("INSTANCE", "0"));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(args[1], "*");
        // One message of a queue at a time, and so one of a key.
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            for (MessageExt message : messages) {
                try {
                    inbox.receive(message);
                } catch (SQLException e) {
                    System.err.println(message.getMsgId() + " is tried again: " + e.getMessage());
                    return ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT;
                }
            }
            return ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
    }

    /** Deals with a message, unless it was dealt with before. After an exception nothing was changed. */
    void receive(MessageExt message) throws SQLException {
        try (Connection db = DriverManager.getConnection(url)) { // a pool's, in your program
            db.setAutoCommit(false);
            try {
                if (exists(db, "select 1 where txsvc_inbox.is_new(?, ?, ?, ?)", group, message.getTopic(), message.getMsgId(), digest(message))) {
                    bookOrSetAside(db, message);
                }
                db.commit();
            } finally {
                db.rollback(); // after any exception, because a pool may commit what is left open
            }
        }
    }

    private void bookOrSetAside(Connection db, MessageExt message) throws SQLException {
        String id = Objects.toString(message.getProperty("TX_ID"), "");
        String key = Objects.toString(message.getProperty("SHARDING_KEY"), "");

        // The lock keeps a retry from ending before it sees this message behind the others.
        if (exists(db, "select 1 from inbox_aside where consumer_group = ? and shard_key = ? for share", group, key)) {
            setAside(db, id, key, message.getBody(), "an earlier message of its key is set aside");
            return;
        }

        Order order = parse(message.getBody());
        if (order == null) {
            setAside(db, id, key, message.getBody(), "the body is no order");
            return;
        }

        Savepoint before = db.setSavepoint(); // its changes can be undone without the note in the inbox
        try {
            book(db, id, order);
            // This fails if book has caught an error of the database. The commit would roll back without an exception.
            db.releaseSavepoint(before);
        } catch (SQLException e) {
            if (!isPoison(e)) {
                throw e;
            }
            db.rollback(before);
            setAside(db, id, key, message.getBody(), e.getMessage());
        }
    }

    /** Tells apart the messages of other producers, whose ids can collide. Returns null if txsvc has made the id. */
    private static String digest(MessageExt message) {
        if (message.getProperty("TX_ID") != null && message.getMsgId().equals(message.getProperty("__transactionId__"))) {
            return null;
        }

        String[] keys = Objects.toString(message.getKeys(), "").split(" ");
        String sortedKeys = Arrays.stream(keys).filter(key -> !key.isEmpty()).distinct().sorted().collect(Collectors.joining(" "));
        String labels = Objects.toString(message.getTags(), "") + "\n" + sortedKeys + "\n";

        try {
            MessageDigest sha256 = MessageDigest.getInstance("SHA-256");
            sha256.update(labels.getBytes(StandardCharsets.UTF_8));
            return HexFormat.of().formatHex(sha256.digest(message.getBody()));
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException(e);
        }
    }

    private record Order(String customer, long total) {}

    /** Returns null if the body is no order. */
    private static Order parse(byte[] body) {
        try {
            JSONObject order = JSON.parseObject(body);
            long total = 0;
            for (Object item : order.getJSONArray("items")) {
                JSONObject line = (JSONObject) item;
                total += line.getLongValue("quantity") * line.getLongValue("amount_minor");
            }
            return new Order(order.getString("customer"), total);
        } catch (RuntimeException somethingElse) {
            return null;
        }
    }

    /** What this consumer makes of orders. Your code takes its place. */
    private static void book(Connection db, String id, Order order) throws SQLException {
        change(db, "insert into turnover values (?, 1, ?, ?) on conflict (customer) do update set orders = turnover.orders + 1, "
            + "total_minor = turnover.total_minor + excluded.total_minor, last_order = excluded.last_order", order.customer(), order.total(), id);
    }

    /** Whether no repetition mends this: a value, or a constraint, that PostgreSQL objects to, or a RAISE. */
    private static boolean isPoison(SQLException e) {
        String state = e.getSQLState();
        return state != null && (state.startsWith("22") || state.startsWith("23") || state.startsWith("P0"));
    }

    private void setAside(Connection db, String id, String key, byte[] body, String reason) throws SQLException {
        change(db, "insert into inbox_aside (consumer_group, tx_id, shard_key, body, reason) values (?, ?, ?, ?, ?)", group, id, key, body, reason);
    }

    private static int change(Connection db, String sql, Object... values) throws SQLException {
        try (PreparedStatement statement = db.prepareStatement(sql)) {
            for (int i = 0; i < values.length; i++) {
                statement.setObject(i + 1, values[i]);
            }
            return statement.executeUpdate();
        }
    }

    private static boolean exists(Connection db, String sql, String... values) throws SQLException {
        try (PreparedStatement statement = db.prepareStatement(sql)) {
            for (int i = 0; i < values.length; i++) {
                statement.setString(i + 1, values[i]);
            }
            try (ResultSet found = statement.executeQuery()) {
                return found.next();
            }
        }
    }
}
