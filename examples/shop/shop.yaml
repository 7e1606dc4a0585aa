# The shard key of each request is the order's id, so consumers see the events
# of an order in their order. A client cannot send the tag of another kind.
topics:
  shop-events: {ordered: true}

kinds:
  order.place:
    path: /v1/orders
    topic: shop-events
    tag: placed
    local:
      sql:
        - check: |
            update shop.stock set available = available - (@payload->'quantity')::text::integer
            where sku = @payload->>'sku' and available >= (@payload->'quantity')::text::integer
            returning 1
          reason: out_of_stock
          message: the item is out of stock
        - |
          insert into shop.orders (id, sku, quantity)
          values (@shard_key, @payload->>'sku', (@payload->'quantity')::text::integer)
          returning status
    messages:
      - topic: shop-events
        tag: due
        delay: 30m
        id: [due-, /shard_key] # the payment cancels this id

  order.pay:
    path: /v1/payments
    topic: shop-events
    tag: paid
    local:
      sql:
        - check: select 1 from shop.orders where id = @shard_key
          reason: no_such_order
          message: there is no such order
          final: false # the order may arrive later
        - check: update shop.orders set status = 'paid' where id = @shard_key and status = 'open' returning 1
          reason: not_open
          message: the order is paid or has expired
        - insert into shop.payments values (@shard_key, (@payload->'amount_minor')::text::bigint)
        - select txsvc.cancel('due-' || @shard_key) as timer_cancelled

  # A consumer of the tag "due" calls this kind. The order's status decides, so a
  # payment at the last moment wins even if its cancellation came too late.
  order.expire:
    path: /v1/expirations
    topic: shop-events
    tag: expired
    local:
      sql:
        - check: update shop.orders set status = 'expired' where id = @shard_key and status = 'open' returning 1
          reason: not_open
          message: the order is paid or has expired
        - |
          update shop.stock s set available = s.available + o.quantity
          from shop.orders o where o.id = @shard_key and s.sku = o.sku
          returning s.available
