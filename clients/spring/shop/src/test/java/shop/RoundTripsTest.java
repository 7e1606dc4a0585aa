package shop;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.txsvc.spring.TxsvcInbox;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.Test;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.jdbc.datasource.DelegatingDataSource;

/** Counts the statements that the library sends. */
class RoundTripsTest extends WithPool {
  private final List<Object> statements = new ArrayList<>();

  private final DataSource counting =
      new DelegatingDataSource(pool) {
        @Override
        public Connection getConnection() throws SQLException {
          return (Connection) recordingStatements(super.getConnection());
        }
      };

  @Test
  void messageWithDigestIsRecordedByOneStatement() {
    TxsvcInbox inbox = new TxsvcInbox(counting);
    String group = UUID.randomUUID().toString();
    Object message = InboxTest.message("orders", "AB", null);

    assertThat(inbox.once(group, message, () -> assertThat(statements).hasSize(1))).isTrue();

    String rows = "select count(*) from txsvc_inbox.messages where consumer_group = ?";
    assertThat(jdbc.queryForObject(rows, Integer.class, group)).isEqualTo(3);
  }

  private Object recordingStatements(Connection connection) {
    MethodInterceptor recorder =
        call -> {
          if (call.getMethod().getName().equals("prepareStatement")) {
            statements.add(call.getArguments()[0]);
          }
          return call.proceed();
        };

    ProxyFactory factory = new ProxyFactory(connection);
    factory.addAdvice(recorder);
    return factory.getProxy();
  }
}
