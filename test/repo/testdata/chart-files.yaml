# Values with files, secrets and rules for nodes.
settings: {TXSVC_TLS_CERT: /tls/tls.crt, TXSVC_TLS_KEY: /tls/tls.key, TXSVC_TLS_CLIENT_CA: /tls/ca.crt}
schemas: {schemas/order.json: "{}"}
extraEnv:
  - {name: OTEL_EXPORTER_OTLP_HEADERS, valueFrom: {secretKeyRef: {name: traces, key: headers}}}
extraVolumes: [{name: tls, secret: {secretName: tls}}]
extraVolumeMounts: [{name: tls, mountPath: /tls}]
migrate: {podLabels: {team: shop}, podAnnotations: {sidecar.istio.io/inject: "false"}}
networkPolicy: {enabled: true, extraEgress: [{ports: [{port: 3128}]}]}
priorityClassName: high
nodeSelector: {pool: shop}
tolerations: [{key: shop, operator: Exists}]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: Exists}]}]}
