package shop;

import com.zaxxer.hikari.HikariDataSource;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.init.ResourceDatabasePopulator;

/** Gives tests without an application a database that no service uses. */
abstract class WithPool {
  static final String URL = System.getenv("PLAIN_JDBC_URL");

  static HikariDataSource pool;
  static JdbcTemplate jdbc;

  @BeforeAll
  static void openPool() {
    pool = new HikariDataSource();
    pool.setJdbcUrl(URL);
    pool.setMaximumPoolSize(3);
    jdbc = new JdbcTemplate(pool);

    new ResourceDatabasePopulator(
            new ClassPathResource("txsvc/schema.sql"), new ClassPathResource("txsvc/inbox.sql"))
        .execute(pool);
    jdbc.execute("create table if not exists public.effects (name text)");
    jdbc.execute("select txsvc.declare_topic('orders')");
  }

  @AfterAll
  static void closePool() {
    pool.close();
  }

  static void addEffect(DataSource through, String name) {
    new JdbcTemplate(through).update("insert into public.effects values (?)", name);
  }

  static int effects(String name) {
    String count = "select count(*) from public.effects where name = ?";
    return jdbc.queryForObject(count, Integer.class, name);
  }
}
