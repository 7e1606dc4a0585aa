# The whole stack: PostgreSQL, RocketMQ (name server, one broker, a proxy for consumers), the topics, the tables, txsvc, Prometheus with the alerts, Grafana with the dashboard.
#
#   docker compose up --build --detach
#   curl -s http://127.0.0.1:8080/v1/orders -H 'Content-Type: application/json' -d '{"shard_key": "customer-7",
#     "payload": {"customer": "customer-7", "currency": "EUR", "items": [{"sku": "tea", "quantity": 2, "amount_minor": 450}]}}'
#   docker compose run --rm tail
#
# txsvc is on port 8080, Prometheus on 9090 and Grafana on 3000.
# Everything is published on loopback only. The passwords are for trying things out: set POSTGRES_PASSWORD.
# To serve your own kinds, set KINDS_FILE; see docs/deploy.md#compose.
name: txsvc

# These services start java themselves, because the image's scripts do not pass SIGTERM on. Docker would then kill the broker
# before it has flushed its store. The image has Java 8, and sets ROCKETMQ_HOME.
x-rocketmq: &rocketmq
  image: apache/rocketmq:5.5.0
  restart: unless-stopped
  stop_grace_period: 60s

services:
  postgres:
    image: postgres:18-bookworm
    restart: unless-stopped
    environment:
      POSTGRES_USER: txsvc
      POSTGRES_DB: txsvc
      POSTGRES_PASSWORD: &password ${POSTGRES_PASSWORD:-txsvc}
    ports: ["127.0.0.1:5432:5432"]
    volumes: [postgres:/var/lib/postgresql]
    healthcheck:
      # Ask over TCP: at its first start, the image runs a temporary server that only has a Unix socket.
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, txsvc, -d, txsvc]
      interval: 2s
      timeout: 3s
      retries: 30

  namesrv:
    <<: *rocketmq
    command:
      - bash
      - -ec
      - |
        exec java -Xmx256m -cp "$$ROCKETMQ_HOME/conf:$$ROCKETMQ_HOME/lib/*" \
          -Drmq.logback.configurationFile="$$ROCKETMQ_HOME/conf/rmq.namesrv.logback.xml" \
          org.apache.rocketmq.namesrv.NamesrvStartup
    ports: ["127.0.0.1:9876:9876"]
    healthcheck:
      test: [CMD, bash, -c, "echo > /dev/tcp/127.0.0.1/9876"]
      interval: 2s
      timeout: 3s
      retries: 30

  broker:
    <<: *rocketmq
    # A new store begins with the consumer group "ordered", which gets the messages of each queue in order through the proxy.
    command:
      - bash
      - -ec
      - |
        config=/home/rocketmq/store/config
        [ -d $$config ] || install -D -m 644 /etc/rocketmq/groups.json $$config/subscriptionGroup.json
        exec java -Xmx512m -Xmn256m -XX:MaxDirectMemorySize=1g -XX:+UseG1GC -cp "$$ROCKETMQ_HOME/conf:$$ROCKETMQ_HOME/lib/*" \
          -Drmq.logback.configurationFile="$$ROCKETMQ_HOME/conf/rmq.broker.logback.xml" \
          org.apache.rocketmq.broker.BrokerStartup -c /etc/rocketmq/broker.conf
    user: "0:0" # a new volume belongs to root, and the image's own user could not write to it
    environment:
      NAMESRV_ADDR: namesrv:9876
    configs:
      - {source: broker, target: /etc/rocketmq/broker.conf}
      - {source: groups, target: /etc/rocketmq/groups.json}
    # Name servers give all clients the same address of the broker. This name leads containers here, and the host to its loopback.
    networks: {default: {aliases: [broker.localhost]}}
    ports: ["127.0.0.1:10911:10911"]
    volumes: ["broker:/home/rocketmq/store"]
    depends_on:
      namesrv: {condition: service_healthy}
    healthcheck:
      # The broker opens its port before it registers, and topics and proxy need a registered broker. So ask the name server
      # for its brokers, without the slow mqadmin: the request has two lengths (16 and 12) and the code GET_BROKER_CLUSTER_INFO.
      test:
        - CMD
        - bash
        - -ec
        - |
          exec 3<>/dev/tcp/namesrv/9876
          printf '\x00\x00\x00\x10\x00\x00\x00\x0c{"code":106}' >&3
          timeout 1 cat <&3 | grep -aq broker-a
      interval: 2s
      timeout: 3s
      retries: 60

  # Topics are created here, never by sending: the first sender would get another list of queues than the topic then has.
  topics:
    build: &build .
    command: [topics, create]
    environment:
      TXSVC_NAMESERVERS: namesrv:9876
      TXSVC_CONFIG: /etc/txsvc/txsvc.yaml
    configs: &kinds
      - {source: kinds, target: /etc/txsvc/txsvc.yaml}
      - {source: payment_schema, target: /etc/txsvc/schemas/payment.json}
    depends_on:
      broker: {condition: service_healthy}

  # For consumers that speak gRPC, such as RocketMQ's clients for Python, Node.js, C# and Rust: 127.0.0.1:8081.
  proxy:
    <<: *rocketmq
    command:
      - bash
      - -ec
      - |
        exec java -Xmx256m -cp "$$ROCKETMQ_HOME/conf:$$ROCKETMQ_HOME/lib/*" \
          -Drmq.logback.configurationFile="$$ROCKETMQ_HOME/conf/rmq.proxy.logback.xml" \
          org.apache.rocketmq.proxy.ProxyStartup -pc /etc/rocketmq/proxy.json
    configs: [{source: proxy, target: /etc/rocketmq/proxy.json}]
    ports: ["127.0.0.1:8081:8081"]
    depends_on:
      topics: {condition: service_completed_successfully} # the proxy does not start before the name server knows the broker
    healthcheck:
      test: [CMD, bash, -c, "echo > /dev/tcp/127.0.0.1/8081"]
      interval: 2s
      timeout: 3s
      retries: 60

  migrate:
    build: *build
    command: [migrate, up, --example]
    environment: &database
      TXSVC_DATABASE_URL: postgres://txsvc@postgres:5432/txsvc?sslmode=disable
      PGPASSWORD: *password # not in the URL, where characters such as @ and % would need escapes
    depends_on:
      postgres: {condition: service_healthy}

  txsvc:
    build: *build
    restart: unless-stopped
    command: [serve]
    environment:
      <<: *database
      TXSVC_LISTEN: 0.0.0.0:8080
      TXSVC_INSECURE: "1" # published on loopback only, see ports
      TXSVC_ALLOWED_HOSTS: txsvc # and localhost: a page in a browser may have a name of its own point there
      TXSVC_NAMESERVERS: namesrv:9876
      TXSVC_CONFIG: /etc/txsvc/txsvc.yaml
    configs: *kinds
    ports: ["127.0.0.1:8080:8080"]
    stop_grace_period: 40s # longer than TXSVC_SHUTDOWN_TIMEOUT
    depends_on:
      migrate: {condition: service_completed_successfully}
      topics: {condition: service_completed_successfully}

  tail:
    build: *build
    profiles: [tools]
    command: [tail, orders, --from-start]
    environment:
      TXSVC_NAMESERVERS: namesrv:9876

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yml}
      - {source: rules, target: /etc/prometheus/rules.yml}
    ports: ["127.0.0.1:9090:9090"]
    depends_on: [txsvc]

  # http://127.0.0.1:3000/d/txsvc shows the dashboard without a login.
  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    configs:
      - {source: grafana_source, target: /etc/grafana/provisioning/datasources/prometheus.yaml}
      - {source: grafana_dashboards, target: /etc/grafana/provisioning/dashboards/txsvc.yaml}
      - {source: dashboard, target: /var/lib/txsvc/dashboards/txsvc.json}
    ports: ["127.0.0.1:3000:3000"]
    depends_on: [prometheus]

volumes:
  postgres:
  broker:

configs:
  broker:
    content: |
      brokerClusterName = DefaultCluster
      brokerName = broker-a
      brokerId = 0
      brokerIP1 = broker.localhost
      listenPort = 10911
      brokerRole = ASYNC_MASTER
      flushDiskType = ASYNC_FLUSH
      storePathRootDir = /home/rocketmq/store
      storePathCommitLog = /home/rocketmq/store/commitlog
      autoCreateTopicEnable = false
      enablePropertyFilter = true
      # This broker keeps a core busy after its first transaction. Do not raise transactionOpBatchInterval
      # against that: 5.5.0 can then stall under load (see docs/compatibility.md).
      # The defaults, named because txsvc relies on their meaning:
      transactionTimeOut = 6000
      transactionCheckInterval = 30000
      transactionCheckMax = 15
      waitTimeMillsInTransactionQueue = 3000
  groups:
    content: |
      {"subscriptionGroupTable": {"ordered": {"groupName": "ordered", "consumeMessageOrderly": true}}}
  proxy:
    content: |
      {"rocketMQClusterName": "DefaultCluster", "namesrvAddr": "namesrv:9876", "proxyMode": "CLUSTER", "grpcServerPort": 8081, "remotingListenPort": 8079}
  kinds:
    file: ${KINDS_FILE:-./internal/config/dev.yaml}
  payment_schema:
    file: ./internal/config/schemas/payment.json
  prometheus:
    content: |
      global:
        scrape_interval: 5s
      rule_files: [rules.yml]
      scrape_configs:
        - job_name: txsvc
          static_configs: [{targets: [txsvc:8080]}]
  rules:
    file: ./deploy/prometheus/rules.yml
  grafana_source:
    content: |
      apiVersion: 1
      datasources:
        - {name: Prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true}
  grafana_dashboards:
    content: |
      apiVersion: 1
      providers:
        - {name: txsvc, type: file, options: {path: /var/lib/txsvc/dashboards}}
  dashboard:
    file: ./deploy/grafana/txsvc.json
