package billing;

import static org.assertj.core.api.Assertions.assertThat;

import javax.sql.DataSource;
import liquibase.exception.LiquibaseException;
import liquibase.integration.spring.SpringLiquibase;
import org.junit.jupiter.api.Test;
import org.springframework.core.io.DefaultResourceLoader;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

class LiquibaseTest {
  @Test
  void loadsTheInboxAndTheSchema() throws LiquibaseException {
    DataSource empty =
        new DriverManagerDataSource(System.getenv("JDBC_URL") + "&currentSchema=public");

    SpringLiquibase liquibase = new SpringLiquibase();
    liquibase.setDataSource(empty);
    liquibase.setResourceLoader(new DefaultResourceLoader());
    liquibase.setChangeLog("classpath:db/changelog/txsvc.yaml");
    liquibase.setAnalyticsEnabled(false);
    liquibase.afterPropertiesSet();

    JdbcTemplate jdbc = new JdbcTemplate(empty);
    String call = "select txsvc_inbox.first_time('billing', 'orders', 'A')";
    assertThat(jdbc.queryForObject(call, Boolean.class)).isTrue();
    assertThat(jdbc.queryForList("select id from txsvc.unsent")).isEmpty();
  }
}
