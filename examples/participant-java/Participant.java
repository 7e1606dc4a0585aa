import com.alibaba.fastjson2.JSON;
import com.alibaba.fastjson2.JSONObject;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.Map;
import java.util.concurrent.Executors;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/**
 * The same as examples/participant-go, with JDBC: a service whose own database is the local transaction of an external kind. The
 * recipe: prepare, commit here, then tell; and answer checks from the barrier.
 *
 * <p>It is configured by the environment: LISTEN (a port), DATABASE (jdbc:postgresql:… or jdbc:mariadb:…), TXSVC_URL, TXSVC_API_KEY,
 * WEBHOOK_SECRET, and GRACE in milliseconds.
 */
public final class Participant {
    private static final String COMMITTED = "committed";
    private static final String ROLLED_BACK = "rolled_back";
    private static final String UNKNOWN = "unknown";

    private final String database = System.getenv("DATABASE");
    private final boolean postgres = database.startsWith("jdbc:postgresql:");
    private final String txsvc = System.getenv("TXSVC_URL");
    private final long grace = Long.parseLong(System.getenv("GRACE"));
    private final HttpClient client = HttpClient.newHttpClient();

    public static void main(String[] args) throws Exception {
        Participant participant = new Participant();
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("LISTEN"))), 0);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/payments", participant::pay);
        server.createContext("/check", participant::check);
        server.start();
    }

    /** Takes money from an account and publishes that, both or neither. It is safe to repeat with the same id. */
    private void pay(HttpExchange exchange) throws IOException {
        String body = new String(exchange.getRequestBody().readNBytes(1 << 16), StandardCharsets.UTF_8);
        JSONObject pay = JSON.parseObject(body);
        String id = pay.getString("id");
        try {
            // 1. Prepare: the message is stored, and nobody sees it.
            String state = JSON.parseObject(post("/v1/transactions", "{\"kind\": \"payment.external\", \"id\": " + JSON.toJSONString(id)
                + ", \"shard_key\": " + JSON.toJSONString(pay.getString("account")) + ", \"payload\": " + body + "}")).getString("state");
            if (!state.equals("prepared")) { // decided by an earlier try, or by a check
                answer(exchange, 200, state);
                return;
            }
        } catch (IOException e) {
            answer(exchange, 503, UNKNOWN); // the client tries again with the same id
            return;
        }
        String outcome;
        try {
            outcome = commit(id, pay.getString("account"), pay.getLongValue("amount")); // 2. Commit here, or see to it that nobody does.
        } catch (SQLException e) {
            System.err.println(id + ": " + e.getMessage());
            answer(exchange, 202, UNKNOWN); // perhaps committed: a check finds out
            return;
        }
        boolean done = outcome.equals(COMMITTED);
        try {
            // 3. Tell. The decision is made already; where this does not arrive, a check says so.
            post("/v1/transactions/" + URLEncoder.encode(id, StandardCharsets.UTF_8) + (done ? "/commit" : "/rollback"), "{}");
        } catch (IOException e) {
            System.err.println(id + ": telling: " + e.getMessage());
        }
        answer(exchange, done ? 201 : 409, outcome);
    }

    /**
     * The local transaction, and its outcome. It is rolled back when the account has not enough, or a check has decided before. An
     * exception leaves open what happened.
     */
    private String commit(String id, String account, long amount) throws SQLException {
        try (Connection db = DriverManager.getConnection(database)) { // a pool's, in your program
            db.setAutoCommit(false);
            // First, so that a check waits for this transaction instead of deciding against it.
            if (!take(db, id, COMMITTED)) {
                return outcome(db, id); // committed before: the request was repeated
            }
            try (PreparedStatement withdraw = db.prepareStatement("update accounts set balance = balance - ? where name = ? and balance >= ?")) {
                withdraw.setLong(1, amount);
                withdraw.setString(2, account);
                withdraw.setLong(3, amount);
                if (withdraw.executeUpdate() == 0) {
                    db.rollback();
                    db.setAutoCommit(true);
                    return rollBack(db, id);
                }
            }
            db.commit();
            return COMMITTED;
        }
    }

    /** Answers txsvc, which asks about a transaction that was prepared and not decided. */
    private void check(HttpExchange exchange) throws IOException {
        byte[] body = exchange.getRequestBody().readNBytes(1 << 16);
        if (!signed(exchange, body)) {
            answer(exchange, 401, UNKNOWN);
            return;
        }
        JSONObject question = JSON.parseObject(body);
        String id = question.getString("id");
        try (Connection db = DriverManager.getConnection(database)) {
            try (var settings = db.createStatement()) { // txsvc waits for 5 s
                settings.execute(postgres ? "set lock_timeout = '3s'" : "set innodb_lock_wait_timeout = 3");
            }
            answer(exchange, 200, decide(db, id, Instant.parse(question.getString("prepared_at"))));
        } catch (SQLException e) {
            System.err.println(id + ": check: " + e.getMessage());
            answer(exchange, 503, UNKNOWN); // not 200: after the expiry, that answer would drop the message of a commit
        }
    }

    /**
     * Says what became of a transaction. One that has left no trace, and has had its time, is decided now: it can never be committed
     * here any more.
     */
    private String decide(Connection db, String id, Instant preparedAt) throws SQLException {
        String outcome = outcome(db, id);
        if (!outcome.equals(UNKNOWN) || Instant.now().isBefore(preparedAt.plusMillis(grace))) {
            return outcome;
        }
        return rollBack(db, id);
    }

    /**
     * Sees to it that the transaction is never committed here, and returns its outcome: another one may have committed it before. Without
     * it, a repeated request could still commit what was told to be rolled back.
     */
    private String rollBack(Connection db, String id) throws SQLException {
        // A local transaction that is under way holds the key: this waits for its end, or fails.
        return take(db, id, ROLLED_BACK) ? ROLLED_BACK : outcome(db, id);
    }

    /** Writes the id's row, unless there is one. */
    private boolean take(Connection db, String id, String outcome) throws SQLException {
        String sql = postgres ? "insert into txsvc_barrier (tx_id, outcome) values (?, ?) on conflict do nothing"
            : "insert ignore into txsvc_barrier (tx_id, outcome) values (?, ?)";
        try (PreparedStatement insert = db.prepareStatement(sql)) {
            insert.setString(1, id);
            insert.setString(2, outcome);
            return insert.executeUpdate() == 1;
        }
    }

    /** Reads the id's row, also one that was committed after this transaction began. */
    private static String outcome(Connection db, String id) throws SQLException {
        try (PreparedStatement select = db.prepareStatement("select outcome from txsvc_barrier where tx_id = ? for update")) {
            select.setString(1, id);
            try (ResultSet row = select.executeQuery()) {
                return row.next() ? row.getString(1) : UNKNOWN;
            }
        }
    }

    /** Verifies the signature of Standard Webhooks, and that it is not older than five minutes. */
    private static boolean signed(HttpExchange exchange, byte[] body) {
        var headers = exchange.getRequestHeaders();
        String id = headers.getFirst("webhook-id");
        String time = headers.getFirst("webhook-timestamp");
        String signatures = headers.getFirst("webhook-signature");
        try {
            if (Math.abs(Instant.now().getEpochSecond() - Long.parseLong(time)) > 300) {
                return false;
            }
            byte[] key = Base64.getDecoder().decode(System.getenv("WEBHOOK_SECRET").substring("whsec_".length()));
            Mac mac = Mac.getInstance("HmacSHA256");
            mac.init(new SecretKeySpec(key, "HmacSHA256"));
            mac.update((id + "." + time + ".").getBytes(StandardCharsets.UTF_8));
            byte[] want = ("v1," + Base64.getEncoder().encodeToString(mac.doFinal(body))).getBytes(StandardCharsets.UTF_8);
            for (String signature : signatures.split(" ")) {
                if (MessageDigest.isEqual(want, signature.getBytes(StandardCharsets.UTF_8))) {
                    return true;
                }
            }
            return false;
        } catch (Exception e) { // a header is missing, or no number
            return false;
        }
    }

    private String post(String path, String body) throws IOException {
        HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(txsvc + path)).timeout(Duration.ofSeconds(30))
            .header("Content-Type", "application/json").POST(HttpRequest.BodyPublishers.ofString(body));
        if (System.getenv("TXSVC_API_KEY") != null) {
            request.header("Authorization", "Bearer " + System.getenv("TXSVC_API_KEY"));
        }
        try {
            HttpResponse<String> response = client.send(request.build(), HttpResponse.BodyHandlers.ofString());
            if (response.statusCode() >= 300) {
                throw new IOException("txsvc answered " + response.statusCode());
            }
            return response.body();
        } catch (InterruptedException e) {
            throw new IOException(e);
        }
    }

    private static void answer(HttpExchange exchange, int status, String state) throws IOException {
        byte[] body = JSON.toJSONBytes(Map.of("state", state));
        exchange.getResponseHeaders().set("Content-Type", "application/json");
        exchange.sendResponseHeaders(status, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }
}
