# What deploy/kubernetes/txsvc.yaml is made with: make manifests.
image:
  repository: registry.example/txsvc # a placeholder; a release puts its own image here
rocketmq:
  nameservers: [rocketmq-namesrv:9876]
kinds: |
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
