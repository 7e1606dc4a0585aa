import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;

/** Places an order with JDBC: java -cp postgresql.jar Shop.java jdbc:postgresql://HOST:PORT/DATABASE?user=USER */
class Shop {
    static void placeOrder(Connection db, String id, String customer, long total) throws SQLException {
        db.setAutoCommit(false); // Spring's @Transactional does that
        try (var insert = db.prepareStatement("insert into shop_order (id, customer, total) values (?, ?, ?)");
                var publish = db.prepareStatement("select txsvc.publish(?, ?, ?::text)")) {
            insert.setString(1, id);
            insert.setString(2, customer);
            insert.setLong(3, total);
            insert.executeUpdate();
            publish.setString(1, "orders");
            publish.setString(2, customer);
            publish.setString(3, "{\"order\": \"" + id + "\"}");
            publish.execute();
            if (total < 0) {
                throw new IllegalArgumentException("an order is not negative");
            }
            db.commit();
        } catch (SQLException | RuntimeException e) {
            db.rollback(); // rolls back both the order and its message
            throw e;
        }
    }

    public static void main(String[] args) throws SQLException {
        try (var db = DriverManager.getConnection(args[0])) {
            placeOrder(db, "jdbc", "customer-7", 900);
            try {
                placeOrder(db, "jdbc-refused", "customer-7", -1);
            } catch (IllegalArgumentException expected) {
                return;
            }
        }
    }
}
