---
# Source: txsvc/templates/disruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: txsvc
  labels:
    app.kubernetes.io/name: txsvc
    app.kubernetes.io/instance: txsvc
    app.kubernetes.io/version: "v0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: txsvc-0.1.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: txsvc
      app.kubernetes.io/instance: txsvc
---
# Source: txsvc/templates/kinds.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: txsvc-kinds
  labels:
    app.kubernetes.io/name: txsvc
    app.kubernetes.io/instance: txsvc
    app.kubernetes.io/version: "v0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: txsvc-0.1.0
data:
  kinds.yaml: |
    topics:
      payments: {selector: {type: hash}}
    kinds:
      payment.capture:
        path: /v1/payments
        topic: payments
        local:
          sql: |
            insert into payments (id, order_id, amount_minor, currency)
            values (@id, @payload->>'order_id', (@payload->'amount_minor')::bigint, @payload->>'currency')
            returning id, captured_at
---
# Source: txsvc/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  name: txsvc
  labels:
    app.kubernetes.io/name: txsvc
    app.kubernetes.io/instance: txsvc
    app.kubernetes.io/version: "v0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: txsvc-0.1.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: txsvc
    app.kubernetes.io/instance: txsvc
  ports:
    - {name: http, port: 80, targetPort: http}
---
# Source: txsvc/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: txsvc
  labels:
    app.kubernetes.io/name: txsvc
    app.kubernetes.io/instance: txsvc
    app.kubernetes.io/version: "v0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: txsvc-0.1.0
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: txsvc
      app.kubernetes.io/instance: txsvc
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: txsvc
        app.kubernetes.io/instance: txsvc
        app.kubernetes.io/version: "v0.1.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: txsvc-0.1.0
      annotations:
        checksum/kinds: 4c88bd6b93d2a82981810e6f818c4470346eb65ac9fb1d0077caacf64d44c3b7
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # its variables begin with the name of the release, and could be taken for settings
      # The service needs a moment after its own limit to write what is left.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: txsvc
              app.kubernetes.io/instance: txsvc
      containers:
        - name: txsvc
          image: registry.example/txsvc:v0.1.0
          imagePullPolicy: IfNotPresent
          args: [serve]
          ports:
            - {name: http, containerPort: 8080}
          env:
            - {name: TXSVC_API_KEYS_FILE, value: "/etc/txsvc/keys/keys.yaml"}
            - {name: TXSVC_CONFIG, value: "/etc/txsvc/kinds/kinds.yaml"}
            - name: TXSVC_DATABASE_URL
              valueFrom:
                secretKeyRef:
                  key: url
                  name: txsvc-database
            - {name: TXSVC_DRAIN_DELAY, value: "10s"}
            - {name: TXSVC_LISTEN, value: ":8080"}
            - {name: TXSVC_NAMESERVERS, value: "rocketmq-namesrv:9876"}
            - {name: TXSVC_POOL_MAX_CONNS, value: "20"}
            - {name: TXSVC_ROCKETMQ_GROUP, value: "txsvc"}
            - {name: TXSVC_SHUTDOWN_TIMEOUT, value: "30s"}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /balancerz, port: http}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 2
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: kinds, mountPath: /etc/txsvc/kinds, readOnly: true}
            - {name: keys, mountPath: /etc/txsvc/keys, readOnly: true}
      volumes:
        - name: kinds
          configMap:
            name: txsvc-kinds
            items:
              - {key: kinds.yaml, path: kinds.yaml}
        - name: keys
          secret: {secretName: txsvc-keys, defaultMode: 0440}
---
# Source: txsvc/templates/migrate.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: txsvc-migrate
  labels:
    app.kubernetes.io/name: txsvc
    app.kubernetes.io/instance: txsvc
    app.kubernetes.io/version: "v0.1.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: txsvc-0.1.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 3600 # indexes of large tables take their time, beside the load
  template:
    metadata:
      labels:
        app.kubernetes.io/name: txsvc-migrate
        app.kubernetes.io/instance: txsvc
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: migrate
          image: registry.example/txsvc:v0.1.0
          imagePullPolicy: IfNotPresent
          args: [migrate, up]
          env:
            - name: TXSVC_DATABASE_URL
              valueFrom:
                secretKeyRef: {name: txsvc-database, key: owner-url}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
