# docs/deploy.md goes through these values in the order in which you need them.

image:
  # Such as registry.example/txsvc. The chart of a release names its publisher's image. See docs/install.md#the-image.
  repository: ""
  tag: "" # such as v1.2.3 or v1.2.3@sha256:…; default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# PostgreSQL. Create the secret before the chart is installed:
#   kubectl create secret generic txsvc-database --from-literal=url=postgres://txsvc:…@db/shop --from-literal=owner-url=postgres://owner:…@db/shop
database:
  secret: txsvc-database
  urlKey: url            # of the role that the service uses
  migrateUrlKey: owner-url # of the role that owns the tables; a direct connection, not through PgBouncer
  # Of all pods together at the peak of a rollout, when old pods terminate beside the new ones; half of it at other times.
  # It must be at least 14 for each replica, counting the autoscaler's maxReplicas. PostgreSQL allows 100 by default.
  maxConnections: 90

rocketmq:
  nameservers: [] # host:port; or
  proxy: ""       # host:port of a RocketMQ 5 proxy's gRPC server, where there are no name servers to reach
  group: txsvc    # producer group, used by no other service
  # A secret with the keys access-key and secret-key, where brokers have access control.
  secret: ""

# The file of kinds and topics. schemas are further files beside it, by their paths, such as schemas/order.json.
kinds: |
  topics: {}
  kinds: {}
schemas: {}

# A secret with the key keys.yaml, made by `txsvc keys new --file keys.yaml …`. Without one, the service needs settings for tokens,
# client certificates or keys in the database, or else insecure: true, with which it answers everybody who can reach it.
keysSecret: txsvc-keys
insecure: false

# Further settings of docs/configuration.md, such as TXSVC_RETENTION: 720h.
settings: {}
# Variables and files for the service and for the migration job, as in a pod: values from secrets, and certificates.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

replicas: 2
autoscaling:
  enabled: false
  minReplicas: 2
  maxReplicas: 6
  targetCPUUtilizationPercentage: 70
disruptionBudget:
  enabled: true
  maxUnavailable: 1

resources:
  requests: {cpu: 500m, memory: 256Mi}
  limits: {memory: 1Gi}

# Seconds. The service takes requests for drainDelay after it is told to stop, and ends those in flight until shutdownTimeout.
drainDelay: 10
shutdownTimeout: 30

migrate:
  enabled: true # a job before each installation and upgrade
  podLabels: {}
  podAnnotations: {}

service:
  type: ClusterIP
  port: 80
  annotations: {}

networkPolicy:
  enabled: false
  # Who may send requests; default: all pods of the namespace.
  from:
    - podSelector: {}
  # Where the service may connect to, beside DNS, and beside the ports of the addresses in rocketmq, settings and check_url.
  databasePort: 5432
  rocketmqPorts: [9876, 10911]
  extraEgress: [] # further rules, for example for an address that comes from a secret

monitoring:
  serviceMonitor: false # of the Prometheus operator
  rules: false          # docs/alerts.md
  # The address of docs/alerts.md, to which the alerts link. The chart of a release names its publisher's copy.
  runbookUrl: ""
  labels: {}
  # With TXSVC_METRICS_KEY: a secret whose entry "key" is an API key with the scope read.
  keySecret: txsvc-metrics-key
  # With TXSVC_TLS_CERT: the tlsConfig of the ServiceMonitor. serverName is NAME.NAMESPACE.svc unless you give one.
  tlsConfig: {}

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
