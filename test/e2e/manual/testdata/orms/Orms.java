import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.PersistenceException;
import java.util.UUID;
import org.hibernate.SessionFactory;
import org.hibernate.annotations.ColumnTransformer;
import org.hibernate.cfg.Configuration;

/** Uses the tables of the triggers with Hibernate, which checks the row count of each statement: Orms JDBC-URL TOPIC */
public class Orms {
    @Entity(name = "shop_order")
    static class Order {
        @Id long id = 1541815603606036481L;
        long total = 900;
    }

    @Entity(name = "outbox")
    static class Outbox {
        @Id @GeneratedValue(strategy = GenerationType.IDENTITY) Long id;
        String topic;
        String payload = "a draft";
    }

    @Entity(name = "outboxevent")
    static class Event {
        @Id UUID id = UUID.randomUUID();
        String aggregatetype;
        String aggregateid = "k";
        @ColumnTransformer(write = "?::jsonb") String payload = "\"hibernate\"";
    }

    /** Reports whether the commit seems to succeed after a caught error of txsvc.publish. */
    static boolean commitsAfterError(SessionFactory sessions, boolean guarded) {
        try {
            sessions.inTransaction(session -> {
                try {
                    session.createNativeQuery("select txsvc.publish('ordrs', 'k', 'x')", String.class).getSingleResult();
                } catch (PersistenceException ignored) {
                    // The transaction is aborted now.
                }
                if (guarded) {
                    session.createNativeQuery("select 1", Integer.class).getSingleResult();
                }
            });
            return true;
        } catch (PersistenceException failure) {
            return false;
        }
    }

    public static void main(String[] args) {
        var configuration = new Configuration().setProperty("hibernate.connection.url", args[0])
                .addAnnotatedClass(Order.class).addAnnotatedClass(Outbox.class).addAnnotatedClass(Event.class);
        try (var sessions = configuration.buildSessionFactory()) {
            if (!commitsAfterError(sessions, false) || commitsAfterError(sessions, true)) {
                throw new AssertionError("docs/publish.md is wrong about a caught error in Hibernate");
            }
            sessions.inTransaction(session -> {
                session.persist(new Order());
                var outbox = new Outbox();
                outbox.topic = args[1];
                session.persist(outbox);
                outbox.payload = "hibernate";
                var event = new Event();
                event.aggregatetype = args[1];
                session.persist(event);
                session.flush();
                session.remove(event); // usual with Debezium, which reads the insert from the log
            });
        }
    }
}
