package billing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.github.txsvc.spring.TxsvcTemplate;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.awaitility.core.ConditionFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Each message has one effect in each group, whatever happens to the consumers. */
class BillingTest {
  private static final String NAMESERVER = System.getenv("NAMESERVER");

  /** The consumers' working directory. They and the test give each other signs with files. */
  @TempDir File dir;

  private final Map<String, Process> instances = new HashMap<>();
  private final List<String> sent = new ArrayList<>();
  private String topic;
  private JdbcTemplate jdbc;

  @AfterEach
  void stopConsumers() throws InterruptedException {
    for (Process instance : instances.values()) {
      instance.destroyForcibly().waitFor();
    }
  }

  @ParameterizedTest
  @CsvSource({"POSTGRES, inbox.sql", "MARIADB, inbox-mysql.sql"})
  void eachMessageHasOneEffect(String database, String file) throws Exception {
    String url = System.getenv(database + "_URL");
    topic = System.getenv(database + "_TOPIC");
    jdbc = new JdbcTemplate(new DriverManagerDataSource(url));
    jdbc.execute("create table effect (consumer varchar(50), id varchar(50))");
    jdbc.execute("create table delivery (place bigint)");

    start("a", url, file);
    start("b", url, file);
    for (int n = 0; n < 8; n++) {
      publish("checked-" + n);
      publish("unchecked-" + n);
    }
    sendWithOneId("other-1", "other-2", "other-1", "checked-other", "other-2");
    awaitEffects("billing", "shipping", "cache/a", "cache/b");

    publish("killed");
    String survivor = killTheBusyInstance();
    awaitEffects("billing", "shipping", survivor);

    publish("dead-1");
    sendWithOneId("dead-2", "dead-3");
    awaitDeadLetters(3);
    awaitEffects("shipping", survivor);
    assertThat(effects("billing")).noneMatch(id -> id.startsWith("dead"));

    // The second replay shows that the inbox skips the dead letters that were handled.
    Files.createFile(new File(dir, "fixed").toPath());
    replay(3, "");
    replay(3, " --again");
    publish("last");
    awaitEffects("billing", "shipping", survivor);

    // The other producer has sent two messages twice. A replay stores no message in the topic.
    String stored = "select count(distinct place) from delivery";
    patiently().until(() -> jdbc.queryForObject(stored, Integer.class), n -> n == sent.size() + 2);
  }

  private void start(String name, String url, String file) throws IOException {
    ProcessBuilder java =
        new ProcessBuilder(
            System.getProperty("java.home") + "/bin/java",
            "-Duser.home=" + dir,
            "-Drocketmq.client.rebalance.waitInterval=1000",
            "-cp",
            System.getProperty("java.class.path"),
            Billing.class.getName(),
            "--instance=" + name,
            "--topic=" + topic,
            "--groups=" + topic,
            "--rocketmq.name-server=" + NAMESERVER,
            "--spring.datasource.url=" + url,
            "--spring.datasource.hikari.maximum-pool-size=4",
            "--spring.sql.init.schema-locations=classpath:txsvc/" + file,
            "--spring.liquibase.enabled=false",
            "--spring.flyway.enabled=false");

    java.directory(dir).redirectErrorStream(true).redirectOutput(new File(dir, name + ".log"));
    instances.put(name, java.start());
  }

  /** Kills the instance that is in the middle of a work. Returns the other instance's cache. */
  private String killTheBusyInstance() throws InterruptedException {
    patiently().until(() -> new File(dir, "kill-a").exists() || new File(dir, "kill-b").exists());
    boolean first = new File(dir, "kill-a").exists();

    instances.remove(first ? "a" : "b").destroyForcibly().waitFor();

    return first ? "cache/b" : "cache/a";
  }

  private void publish(String id) {
    DataSource served = new DriverManagerDataSource(System.getenv("SERVED_JDBC_URL"));
    TxsvcTemplate txsvc = new TxsvcTemplate(served);

    new TransactionTemplate(new JdbcTransactionManager(served))
        .execute(status -> txsvc.publish(topic, Collections.singletonMap("id", id)));
    sent.add(id);
  }

  /** Sends orders as producers do whose message ids collide. */
  private void sendWithOneId(String... ids) throws Exception {
    DefaultMQProducer producer = new DefaultMQProducer(topic + "-other");
    producer.setNamesrvAddr(NAMESERVER);
    producer.setSendMsgTimeout(60_000);
    producer.setMqClientApiTimeout(60_000);
    producer.start();

    try {
      for (String id : ids) {
        Message message = new Message(topic, ("{\"id\": \"" + id + "\"}").getBytes(UTF_8));
        MessageAccessor.putProperty(message, "UNIQ_KEY", "7F0000010001000000002B5C1F000001");
        producer.send(message);
      }
    } finally {
      producer.shutdown();
    }

    Arrays.stream(ids).distinct().forEach(sent::add);
  }

  private void awaitDeadLetters(int count) {
    patiently().until(() -> shell(command("LIST")), out -> out.split(" open ", -1).length > count);
  }

  private void replay(int count, String flags) throws IOException, InterruptedException {
    assertThat(shell(command("REPLAY") + flags)).contains("replayed " + count + " of " + count);
  }

  /** Returns one of the manual's commands, for this test's group. */
  private String command(String name) {
    return System.getenv(name).replace("--group billing", "--group " + topic + "-billing");
  }

  private String shell(String commands) throws IOException, InterruptedException {
    File out = new File(dir, "shell.log");
    ProcessBuilder sh = new ProcessBuilder("sh", "-c", commands);
    sh.redirectErrorStream(true).redirectOutput(out).start().waitFor();

    return new String(Files.readAllBytes(out.toPath()), UTF_8);
  }

  private void awaitEffects(String... groups) {
    for (String group : groups) {
      patiently()
          .untilAsserted(
              () -> assertThat(effects(group)).as(group).containsExactlyInAnyOrderElementsOf(sent));
    }
  }

  private List<String> effects(String group) {
    return jdbc.queryForList("select id from effect where consumer = ?", String.class, group);
  }

  private ConditionFactory patiently() {
    return await()
        .atMost(Duration.ofMinutes(3))
        .pollInterval(Duration.ofMillis(300))
        .failFast(this::requireRunningConsumers);
  }

  private void requireRunningConsumers() throws IOException {
    for (Map.Entry<String, Process> instance : instances.entrySet()) {
      if (!instance.getValue().isAlive()) {
        byte[] log = Files.readAllBytes(new File(dir, instance.getKey() + ".log").toPath());
        throw new AssertionError("a consumer has ended:\n" + new String(log, UTF_8));
      }
    }
  }
}
