# The whole stack: PostgreSQL, RocketMQ (name server, one broker, a proxy for consumers), the topics, the tables, txsvc, Prometheus with the alerts, Grafana with the dashboard.
#
#   docker compose up --build --detach
#   curl -s http://127.0.0.1:8080/v1/orders -H 'Content-Type: application/json' -d '{"shard_key": "customer-7",
#     "payload": {"customer": "customer-7", "currency": "EUR", "items": [{"sku": "tea", "quantity": 2, "amount_minor": 450}]}}'
#   docker compose run --rm tail
#
# Everything is published on loopback only. The passwords are for trying things out: set POSTGRES_PASSWORD.
name: txsvc

x-rocketmq: &rocketmq
  image: apache/rocketmq:5.5.0
  restart: unless-stopped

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
    command: [sh, mqnamesrv]
    environment:
      JAVA_OPT_EXT: -Xms256m -Xmx256m -Xmn128m
    ports: ["127.0.0.1:9876:9876"]
    healthcheck:
      test: [CMD, bash, -c, "echo > /dev/tcp/127.0.0.1/9876"]
      interval: 2s
      timeout: 3s
      retries: 30

  broker:
    <<: *rocketmq
    command: [sh, mqbroker, -c, /etc/rocketmq/broker.conf]
    user: "0:0" # a new volume belongs to root, and the image's own user could not write to it
    environment:
      NAMESRV_ADDR: namesrv:9876
      JAVA_OPT_EXT: -Xms512m -Xmx512m -Xmn256m
    configs: [{source: broker, target: /etc/rocketmq/broker.conf}]
    # Name servers give all clients the same address of the broker. This name leads containers here, and the host to its loopback.
    networks: {default: {aliases: [broker.localhost]}}
    ports: ["127.0.0.1:10911:10911"]
    volumes: ["broker:/home/rocketmq/store"]
    depends_on:
      namesrv: {condition: service_healthy}
    healthcheck:
      test: [CMD, bash, -c, "echo > /dev/tcp/127.0.0.1/10911"]
      interval: 2s
      timeout: 3s
      retries: 60

  # Topics are created here, never by sending: the first sender would get another list of queues than the topic then has.
  # So is the consumer group "ordered", which gets the messages of each queue in order through the proxy.
  topics:
    <<: *rocketmq
    restart: "no"
    depends_on:
      broker: {condition: service_healthy}
    command:
      - bash
      - -ec
      - |
        admin() {
          for attempt in $$(seq 30); do
            sh mqadmin "$$@" -n namesrv:9876 -c DefaultCluster | tee /tmp/out
            grep -q success /tmp/out && return
            sleep 2
          done
          echo "mqadmin $$* failed" >&2
          exit 1
        }
        for topic in orders payments; do admin updateTopic -t $$topic -r 8 -w 8; done
        admin updateSubGroup -g ordered -o true

  # For consumers that speak gRPC, such as RocketMQ's clients for Python, Node.js, C# and Rust: 127.0.0.1:8081.
  proxy:
    <<: *rocketmq
    command: [sh, mqproxy, -pc, /etc/rocketmq/proxy.json]
    environment:
      JAVA_OPT_EXT: -Xms256m -Xmx256m -Xmn128m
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
    build: &build .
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
    configs:
      - {source: kinds, target: /etc/txsvc/txsvc.yaml}
      - {source: payment_schema, target: /etc/txsvc/schemas/payment.json}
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
  proxy:
    content: |
      {"rocketMQClusterName": "DefaultCluster", "namesrvAddr": "namesrv:9876", "proxyMode": "CLUSTER", "grpcServerPort": 8081, "remotingListenPort": 8079}
  kinds:
    file: ./internal/config/dev.yaml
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
