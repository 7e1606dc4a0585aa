package app;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.List;
import javax.sql.DataSource;
import org.flywaydb.core.Flyway;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Each location loads one schema, and can run again. */
class FlywayTest {
  private final DataSource dataSource =
      new DriverManagerDataSource(System.getenv("FLYWAY_JDBC_URL") + "&currentSchema=public");
  private final JdbcTemplate jdbc = new JdbcTemplate(dataSource);

  @BeforeEach
  void startWithoutSchemas() {
    jdbc.execute("drop schema if exists txsvc, txsvc_inbox cascade");
  }

  @ParameterizedTest
  @CsvSource({
    "classpath:txsvc-flyway/schema, true, txsvc",
    "classpath:txsvc-flyway/inbox, true, txsvc_inbox",
    "classpath:txsvc, false, txsvc"
  })
  void loadsOneSchema(String location, boolean validateNames, String schema) {
    Flyway flyway =
        Flyway.configure()
            .dataSource(dataSource)
            .locations(location)
            .validateMigrationNaming(validateNames)
            .load();

    flyway.migrate();
    flyway.migrate();

    String sql = "select nspname from pg_namespace where nspname like 'txsvc%'";
    List<String> schemas = jdbc.queryForList(sql, String.class);
    assertThat(schemas).containsExactly(schema);
  }
}
