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
        - insert into shop.orders (id) values (@shard_key)
        - check: |
            insert into shop.items (order_id, sku, quantity)
            select @shard_key, item->>'sku', (item->'quantity')::text::integer
            from jsonb_array_elements(@payload->'items') as item
            returning 1
          reason: empty_basket
          message: the order has no items
        # Baskets that lock their stock in the same order cannot deadlock.
        - &lock_stock |
          select from shop.stock where sku in (select sku from shop.items where order_id = @shard_key)
          order by sku for no key update
        # One row would pass a check, so this check counts the reserved items.
        - check: |
            with basket as (
              select sku, sum(quantity) as quantity from shop.items where order_id = @shard_key group by sku
            ), reserved as (
              update shop.stock s set available = s.available - b.quantity
              from basket b where s.sku = b.sku and s.available >= b.quantity
              returning 1
            )
            select 1 where (select count(*) from reserved) = (select count(*) from basket)
          reason: out_of_stock
          message: an item is out of stock
        - select status from shop.orders where id = @shard_key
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
        - *lock_stock
        - |
          update shop.stock s set available = s.available + b.quantity
          from (select sku, sum(quantity) as quantity from shop.items where order_id = @shard_key group by sku) b
          where s.sku = b.sku
