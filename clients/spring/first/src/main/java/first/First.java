package first;

import io.github.txsvc.spring.TxsvcTemplate;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.transaction.support.TransactionTemplate;

/** Publishes one message in a transaction, prints its id, and exits. */
@SpringBootApplication
public class First {
  /** Runs the application. */
  public static void main(String[] args) {
    SpringApplication.run(First.class, args).close();
  }

  @Bean
  ApplicationRunner publish(
      TransactionTemplate transaction, TxsvcTemplate txsvc, @Value("${topic}") String topic) {
    return arguments -> {
      String id = transaction.execute(status -> txsvc.publish(topic, "order-1", "customer-7"));
      System.out.println("published " + id);
    };
  }
}
