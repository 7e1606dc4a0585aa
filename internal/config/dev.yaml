# What `txsvc dev` serves, and an example of a file of kinds.

topics:
  orders:
    selector: {type: hash}      # by the shard key; the same key always goes to the same queue
  payments:
    selector: {type: hash}

kinds:
  # A local transaction in Go: the handler "orders" stores an order with its items.
  order.create:
    path: /v1/orders
    topic: orders
    tag: created
    local:
      handler: orders

  # A local transaction in SQL. The order must be there; a payment is stored once per transaction id.
  payment.capture:
    path: /v1/payments
    topic: payments
    tag: captured
    schema: schemas/payment.json
    local:
      sql: |
        insert into payments (id, order_id, amount_minor, currency)
        values (@id, @payload->>'order_id', (@payload->'amount_minor')::bigint, @payload->>'currency')
        returning id, order_id, amount_minor, currency, captured_at
    timeout: 5s
