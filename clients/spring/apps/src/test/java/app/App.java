package app;

import io.github.txsvc.spring.TxsvcTemplate;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** An application whose code runs on Java 8. */
@SpringBootApplication
public class App {
  @Service
  static class Shop {
    @Autowired TxsvcTemplate txsvc;
    @Autowired JdbcTemplate jdbc;

    @Transactional
    public void place(String order, String customer) {
      txsvc.publish("orders:placed", order, customer);
    }

    @Transactional
    public void placeCarelessly(String order) {
      jdbc.update("insert into purchase values (?)", order);
      try {
        txsvc.publish("ordrs", order);
      } catch (RuntimeException ignored) {
        // Teams write this around syncSend.
      }
    }
  }
}
