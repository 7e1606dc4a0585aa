import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.Map;

/** Places an order with JDBC and Jackson: java -cp 'lib/*' Shop.java jdbc:postgresql://HOST:PORT/DATABASE?user=USER */
class Shop {
    static final ObjectMapper JSON = new ObjectMapper();

    static void commit(Connection db) throws SQLException {
        try (var check = db.createStatement()) {
            check.execute("select 1"); // fails if a caught error has aborted the transaction
        }
        db.commit();
    }

    static void placeOrder(Connection db, String id, String customer, long total) throws SQLException, JsonProcessingException {
        String body = JSON.writeValueAsString(Map.of("order", id));
        db.setAutoCommit(false); // Spring's @Transactional does that
        try (var insert = db.prepareStatement("insert into shop_order (id, customer, total) values (?, ?, ?)");
                var publish = db.prepareStatement("select txsvc.publish(?, ?, ?::text)")) {
            insert.setString(1, id);
            insert.setString(2, customer);
            insert.setLong(3, total);
            insert.executeUpdate();
            publish.setString(1, "orders");
            publish.setString(2, customer);
            publish.setString(3, body);
            publish.execute();
            if (total < 0) {
                throw new IllegalArgumentException("an order is not negative");
            }
            commit(db);
        } catch (SQLException | RuntimeException e) {
            db.rollback(); // rolls back both the order and its message
            throw e;
        }
    }

    static void catchAnError(Connection db) throws SQLException {
        db.setAutoCommit(false);
        try (var publish = db.createStatement()) {
            publish.execute("select txsvc.publish('ordrs', 'customer-7', '{}')");
        } catch (SQLException ignored) {
            // The transaction is aborted now.
        }
        try {
            commit(db);
        } catch (SQLException expected) {
            db.rollback();
            return;
        }
        throw new IllegalStateException("an aborted transaction reported success");
    }

    public static void main(String[] args) throws SQLException, JsonProcessingException {
        try (var db = DriverManager.getConnection(args[0])) {
            catchAnError(db);
            placeOrder(db, "jdbc \"1\"", "customer-7", 900);
            try {
                placeOrder(db, "jdbc-refused", "customer-7", -1);
            } catch (IllegalArgumentException expected) {
                return;
            }
        }
    }
}
