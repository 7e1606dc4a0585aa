openapi: 3.1.0
info:
  title: txsvc
  version: 0.1.0
  description: |
    One HTTP service in front of PostgreSQL and Apache RocketMQ. A client posts a business payload and a shard key; the
    service changes the database **and** publishes the message, as one unit, to the queue that the kind's selector picks.

    **Kinds.** What a transaction does in the database, and which topic its message goes to, is configured as a *kind*.
    `POST /v1/transactions` takes the kind's name in the body. A kind may also have an endpoint of its own, which takes the
    same body without `kind`. `openapi.yaml` shows the shipped one, `POST /v1/orders`; the document that an instance serves has
    the endpoints of its own kinds instead, with the schemas of their payloads. `GET /v1/kinds` lists all kinds, and has the schemas, too.

    **Retrying.** Give every transaction an `id` (or the header `Idempotency-Key`) and repeat the very same request as often
    as you like: it is executed once, and later answers say `"replayed": true` and carry `Idempotency-Replayed: true`. The same
    id with other content is refused with 422 `idempotency_mismatch`. Both hold after any change of the kinds. Without an id of yours, a repeated request is a second
    transaction.

    **States.** `state` is about the local transaction, `delivery` about the message. No answer claims more than is known.
    `committed`: the transaction is in the database. `delivered`: the broker has confirmed that consumers can see the message.
    `unknown`: the COMMIT was sent, and the service is finding out its outcome; ask again with `GET /v1/transactions/{id}`.

    **Errors** are problem documents (RFC 9457, `application/problem+json`). Program against `code`, because it does not
    change; `type` is the same as a URN. Paths that are not served get 404 `not_found`, and methods that a path does not serve
    405 `method_not_allowed` with the header `Allow`. A 503 carries `Retry-After`, in seconds, and says that nothing was
    changed; those of `redeliver`, repairs, decisions and `/readyz` differ, see there. A 504 `unconfirmed`, of `POST /v1/messages` only, says that messages may be stored. Every answer carries
    `X-Request-Id`, which the log has too.

    **Strictness.** A body is JSON in UTF-8, at most 5 MiB. Unknown fields, names that occur twice (also inside of the payload),
    and anything behind the object are refused with 400, and `errors` names each place as a JSON Pointer (RFC 6901). `null`
    means the same as a missing field for a tag, keys, properties and the arguments, and is refused for other strings. In values
    that may be any JSON, the service also refuses more than 128 levels of arrays and objects, numbers of more than 1,000
    characters or with an exponent beyond ±400, and numbers that take 16 MiB more when they are written out.

    **Keys.** Where an instance has keys, requests carry one: `Authorization: Bearer txsvc_…`, or a token of the configured issuer. Each
    operation names the scope that it needs; a key may also be limited to kinds and topics. Without a valid key the answer is
    401 `unauthenticated`, without the scope, kind or topic 403 `forbidden`. Both come before the body is read, unless the body
    names the kind or topic, and say nothing of ids. A transaction of a kind that the key may not use is 404.
servers:
  - url: /
    description: The instance that serves this document
security:
  - bearer: []
tags:
  - name: transactions
    description: Run a transaction, and read its state.
  - name: routes
    description: Which queues a topic has, and which one a message would go to.
  - name: messages
    description: Send messages that belong to no transaction.
  - name: configuration
    description: The configuration of this instance.
  - name: operations
    description: For those who run the service.

paths:
  /v1/transactions:
    get:
      operationId: listTransactions
      tags: [transactions]
      summary: List transactions, newest first
      description: |
        The transactions for which all given parameters are true, by `created_at`, then `id`, both descending. An item is what
        `GET /v1/transactions/{id}` answers, without `history`, and with `result` null.

        **Pages.** Ask again with `cursor` set to `next_cursor`, and with the same other parameters (`limit` may differ), until
        `next_cursor` is null. One answer looks at 20,000 transactions at most, and for about a second: where few of them match, a page has
        fewer items than the limit, or none, and still a `next_cursor`. A page also ends after 2,000 further messages. A list by `created_after` and `created_before`, by a `state` other
        than `committed`, by `delivery` `none` or `pending`, or by `parked=true`, looks at little else than what it lists.

        **What comes meanwhile.** What was there before the first page, and stays, is listed exactly once. Transactions that begin later are
        not on later pages. One that began earlier and commits while the pages are read is listed only if its place is still to
        come. A transaction of a kind commits within 45 s plus 8 times its `timeout` after its `created_at`, unless the database or a standby
        stalls its COMMIT. So a list whose `created_before` is further back has no gaps. A message of `txsvc.publish` appears when the
        caller's transaction commits, however long that takes. `state` and `delivery`
        are those of the moment of the page: with a filter on them, a transaction that changes meanwhile may be missing.

        Where COMMIT waits for synchronous standbys and none confirms, an item can be `unknown` that the filter takes for `committed`.
      parameters:
        - name: kind
          in: query
          description: Of this kind.
          schema: {$ref: '#/components/schemas/FilterText'}
          example: order.create
        - name: state
          in: query
          description: |
            In this state. (No row is `unknown`: ask for such a transaction by its id.)
          schema:
            type: string
            enum: [prepared, committed, rolled_back]
        - name: delivery
          in: query
          description: With this state of the message; of several, of that of the transaction itself. Further messages are listed as transactions of their own.
          schema:
            type: string
            enum: [none, pending, delivered]
        - name: parked
          in: query
          description: Whose own message is parked and waits for an operator (`true`), or all others (`false`).
          schema: {type: boolean}
        - name: scheduled
          in: query
          description: |
            Whose own message waits for its `deliver_at` (`true`), or all others (`false`). Such messages are no backlog, so `delivery=pending` lists
            them only together with `scheduled=true`.
          schema: {type: boolean}
        - name: topic
          in: query
          description: Whose message goes to this topic.
          schema: {$ref: '#/components/schemas/FilterText'}
          example: orders
        - name: shard_key
          in: query
          description: With this shard key.
          schema: {$ref: '#/components/schemas/FilterText'}
          example: acme
        - name: key
          in: query
          description: Whose own message has this among its `keys`. No index serves this filter, so follow `next_cursor` through empty pages.
          schema: {$ref: '#/components/schemas/FilterText'}
          example: order-17
        - name: created_after
          in: query
          description: Those that began later than this. (In a URL, a `+` is written as `%2B`.)
          schema: {type: string, format: date-time}
          example: '2024-05-17T09:30:00Z'
        - name: created_before
          in: query
          description: Those that began earlier than this.
          schema: {type: string, format: date-time}
          example: '2024-05-18T09:30:00Z'
        - name: order
          in: query
          description: '`deliver_at` lists only the messages that wait for their time, earliest first, and counts them in `remaining`.'
          schema: {type: string, enum: [created_at, deliver_at]}
        - name: limit
          in: query
          description: How many items a page has at most.
          schema: {type: integer, minimum: 1, maximum: 200, default: 50}
        - name: cursor
          in: query
          description: |
            The `next_cursor` of the page before. It belongs to the parameters of that request, and cannot be made by anybody else.
          schema: {type: string, minLength: 1, maxLength: 1024}
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: A page.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/TransactionPage'
              examples:
                page:
                  summary: A page that others follow
                  value:
                    items:
                      - id: order-2024-000017
                        tenant: null
                        kind: order.create
                        state: committed
                        delivery: delivered
                        shard_key: acme
                        topic: orders
                        tag: created
                        queue: {broker: broker-a, id: 3}
                        message_id: 7F0000010A2C18B4AAC27E5D1F3C0001
                        route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
                        result: null
                        error: null
                        created_at: '2024-05-17T09:30:00.104211Z'
                        decided_at: '2024-05-17T09:30:00.106530Z'
                        delivered_at: '2024-05-17T09:30:00.107402Z'
                        expires_at: null
                        replayed: false
                    next_cursor: AXuT9C1nOq4YAAYYo2Qx8JNvcmRlci0yMDI0LTAwMDAxN1Zt0m9cJ4bV3Q1mHq7rT5A
                last:
                  summary: Nothing, and no further page
                  value: {items: [], next_cursor: null}
        '400':
          description: |
            `invalid_request`: a parameter that is unknown, given twice, empty or has a value that is not allowed, or a cursor that was not
            given out, or was given out for other parameters. `errors` names the parameter.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/problem+json:
              schema:
                allOf:
                  - $ref: '#/components/schemas/Problem'
                  - properties:
                      status: {type: integer, enum: [400]}
                      code: {type: string, enum: [invalid_request]}
              example:
                type: urn:txsvc:problem:invalid_request
                title: The request is not valid
                status: 400
                detail: '/limit: must be a whole number from 1 to 200'
                code: invalid_request
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
                errors:
                  - pointer: /limit
                    message: must be a whole number from 1 to 200
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
    post:
      operationId: submitTransaction
      tags: [transactions]
      summary: Run one transaction of the kind in the body
      description: |
        Picks the queue, stores a half message in it, runs the kind's local transaction, and makes the message visible if
        and only if that committed. Once the half message is stored, hanging up does not stop the transaction.
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Traceparent'
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/TransactionRequest'
            examples:
              order:
                summary: An order
                value:
                  kind: order.create
                  id: order-2024-000017
                  shard_key: acme
                  payload:
                    customer: acme
                    currency: EUR
                    reference: PO-17
                    items:
                      - sku: A-1
                        quantity: 2
                        amount_minor: 1250
              everything:
                summary: Every field
                value:
                  kind: order.create
                  id: order-2024-000018
                  shard_key: acme
                  payload: {customer: acme, currency: EUR, items: [{sku: B-7, quantity: 1, amount_minor: 990}]}
                  selector_arg: 3
                  local_arg: {note: only for the local transaction}
                  tag: created
                  keys: [PO-18]
                  properties: {tenant: eu-1}
      responses:
        '201': {$ref: '#/components/responses/Committed'}
        '202': {$ref: '#/components/responses/Undecided'}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/UnknownKind'}
        '409': {$ref: '#/components/responses/Conflict'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '422': {$ref: '#/components/responses/Refused'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/orders:
    post:
      operationId: createOrder
      tags: [transactions]
      summary: Run one transaction of the kind that has this path
      description: |
        The shipped kind `order.create` has this path. Each kind whose configuration has a `path` gets an endpoint like this
        one. It does the same as `POST /v1/transactions`, and the body has no `kind`.
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Traceparent'
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/KindRequest'
            examples:
              order:
                summary: An order
                value:
                  shard_key: acme
                  payload:
                    customer: acme
                    currency: EUR
                    reference: PO-17
                    items:
                      - sku: A-1
                        quantity: 2
                        amount_minor: 1250
      responses:
        '201': {$ref: '#/components/responses/Committed'}
        '202': {$ref: '#/components/responses/Undecided'}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Conflict'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '422': {$ref: '#/components/responses/Refused'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/transactions/{id}:
    get:
      operationId: getTransaction
      tags: [transactions]
      summary: Read one transaction
      description: |
        A rejected transaction is `rolled_back`, with its `error`. A transaction whose local transaction certainly never
        committed is not found, or is `rolled_back` with the error `abandoned`; its id may be used again.
      parameters:
        - name: id
          in: path
          required: true
          description: The transaction's id, percent-encoded where it has characters that a path segment cannot hold.
          schema:
            $ref: '#/components/schemas/PathID'
          example: order-2024-000017
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: The transaction, as far as it is known now.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Transaction'
              examples:
                delivered: {$ref: '#/components/examples/Delivered'}
                rejected: {$ref: '#/components/examples/Rejected'}
                abandoned: {$ref: '#/components/examples/Abandoned'}
                unknown: {$ref: '#/components/examples/UnknownHere'}
                undecided: {$ref: '#/components/examples/Undecided'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404':
          description: No transaction has this id.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/NotFoundProblem'
              example:
                type: urn:txsvc:problem:not_found
                title: Not found
                status: 404
                detail: no transaction has this id
                code: not_found
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/transactions/{id}/consumers:
    get:
      operationId: getTransactionConsumers
      tags: [transactions]
      summary: Which consumer groups have passed the message
      description: |
        Compares the offset of the transaction's own message with the offset of each consumer group of its topic. For a further message, ask
        with its id. The service waits 2 s at most for the broker. If the broker does not answer, a right is missing, or the service is
        behind a proxy, `complete` is false and `detail` says why.
      parameters:
        - name: id
          in: path
          required: true
          schema:
            $ref: '#/components/schemas/PathID'
          example: order-2024-000017
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: The offsets, as far as the broker shows them.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Consumers'
              example:
                topic: orders
                queue: {broker: broker-a, id: 3}
                offset: 41
                groups:
                  - {group: billing, offset: 42, passed: true, gave_up: false, detail: null}
                  - {group: mail, offset: 17, passed: false, gave_up: false, detail: null}
                complete: true
                detail: null
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NoTransaction'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/transactions/{id}/redeliver:
    post:
      operationId: redeliverTransaction
      tags: [transactions]
      summary: Let a parked message be tried once more, or send a lost one again
      description: |
        For a message that is parked because the broker refuses it (`error.code` is `undeliverable`). First remove the reason for
        the broker's refusal. For a message that is `delivered`, the service looks into its queue, and sends it again only if the broker
        has lost it; `verdict` says what it found. Repeating is safe. It does nothing for a message that the service tries again anyway.
        A 503 does not say whether this was noted: then repeat it.
      parameters:
        - name: id
          in: path
          required: true
          schema:
            $ref: '#/components/schemas/PathID'
          example: order-2024-000017
        - $ref: '#/components/parameters/AuditReason'
        - $ref: '#/components/parameters/RequestID'
      responses:
        '202':
          description: The transaction as it is now. A parked or lost message is tried next.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Transaction'
              example:
                id: order-2024-000017
                tenant: null
                kind: order.create
                state: committed
                delivery: delivered
                shard_key: acme
                topic: orders
                tag: created
                queue: {broker: broker-a, id: 3}
                message_id: 7F0000010A2C18B4AAC27E5D1F3C0001
                route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
                result: {order_id: order-2024-000017, total_minor: 1250}
                error: null
                created_at: '2024-05-17T09:30:00.104211Z'
                decided_at: '2024-05-17T09:30:00.106530Z'
                delivered_at: '2024-05-17T09:30:00.107402Z'
                expires_at: null
                verdict: there
                replayed: false
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404':
          description: No transaction has this id.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/NotFoundProblem'
              example:
                type: urn:txsvc:problem:not_found
                title: Not found
                status: 404
                detail: no transaction has this id
                code: not_found
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
        '409':
          description: "`conflict`: the transaction is not committed, so it has no message, or its message was cancelled."
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/ConflictProblem'
              example:
                type: urn:txsvc:problem:conflict
                title: Conflict with another request
                status: 409
                detail: "the transaction is not committed: it has no message to deliver"
                code: conflict
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/transactions/{id}/cancel:
    post:
      operationId: cancelMessage
      tags: [transactions]
      summary: Cancel a scheduled message, or give up a parked one
      description: |
        The message never becomes visible, and its `delivery` is `none`. The transaction stays committed. Later messages of an ordered shard key
        go on. A further message is cancelled by its own id. The reason is required, in the body or in `X-Audit-Reason`. Repeating is safe.
        A 503 does not say whether the message was cancelled: then repeat it.
      parameters:
        - name: id
          in: path
          required: true
          schema:
            $ref: '#/components/schemas/PathID'
          example: order-2024-000017
        - $ref: '#/components/parameters/AuditReason'
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: false
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [reason]
              properties:
                reason:
                  type: string
                  minLength: 1
                  maxLength: 500
                  description: Why, for the audit record and the transaction's history.
            example: {reason: the customer has paid by phone}
      responses:
        '200':
          description: The message will never be sent.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Transaction'
              example:
                id: expire-order-17
                tenant: null
                kind: txsvc.publish
                state: committed
                delivery: none
                deliver_at: '2024-05-17T10:00:00.104211Z'
                shard_key: order-17
                topic: timeouts
                tag: null
                queue: null
                message_id: null
                route: null
                result: null
                error: null
                created_at: '2024-05-17T09:30:00.104211Z'
                decided_at: '2024-05-17T09:41:12.106530Z'
                delivered_at: null
                expires_at: null
                replayed: false
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404':
          description: No transaction has this id.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/NotFoundProblem'
              example:
                type: urn:txsvc:problem:not_found
                title: Not found
                status: 404
                detail: no transaction has this id
                code: not_found
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
        '409':
          description: "`conflict`: the message is on its way or delivered, or the transaction is not committed."
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/ConflictProblem'
              example:
                type: urn:txsvc:problem:conflict
                title: Conflict with another request
                status: 409
                detail: the message is delivered already
                code: conflict
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/redeliveries:
    post:
      operationId: redeliverTransactions
      tags: [transactions]
      summary: Let many parked messages be tried once more
      description: |
        For messages that are parked because the broker refuses them (`error.code` is `undeliverable`): all of them, or those for which all
        given fields are true, oldest first. First remove the reason for the broker's refusal. With `dry_run`, nothing is done, and the
        answer says what would be. Requests at the same time ask for different messages. A `limit` of 100000 takes all in one request,
        which ends after about 20 s at the latest. While `more` is true, there are others: ask again.
        A 503 does not say whether this was noted: then repeat it.
      parameters:
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/RedeliveryRequest'
            examples:
              count:
                summary: How many are there
                value: {dry_run: true, reason: looking}
              some:
                summary: Those of a topic, since a time
                value: {dry_run: false, reason: the broker takes large messages now, topic: orders, created_after: '2024-05-17T09:30:00Z', limit: 500}
      responses:
        '200':
          description: What would be done (`dry_run`).
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Redeliveries'
              example: {dry_run: true, count: 2, more: false, ids: [order-2024-000017, order-2024-000018]}
        '202':
          description: What was asked for; these messages are tried next.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Redeliveries'
              example: {dry_run: false, count: 2, more: false, ids: [order-2024-000017, order-2024-000018]}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/transactions/{id}/commit:
    post:
      operationId: commitTransaction
      tags: [transactions]
      summary: Commit a prepared transaction
      description: |
        For kinds whose local transaction is another service's own (`local: external`): its participant has committed. The message
        becomes visible. Repeating is safe: the first decision stays, with its result, whoever comes later, and a request that decides the
        other way gets 409. A 503 does not say whether the decision was taken: then repeat the request.
      parameters:
        - name: id
          in: path
          required: true
          schema:
            $ref: '#/components/schemas/PathID'
          example: order-2024-000021
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/AuditReason'
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: false
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/DecisionRequest'
            examples:
              nothing:
                summary: Nothing to add
                value: {}
              result:
                summary: With a result, for those who ask for the transaction
                value: {result: {order_id: 4711}}
              operator:
                summary: An operator decides in the participant's place
                value: {reason: 'the participant is gone; its database says committed'}
      responses:
        '200':
          description: It is committed, by this request or an earlier one.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Transaction'
              examples:
                committed: {$ref: '#/components/examples/ExternalCommitted'}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NoTransaction'}
        '409': {$ref: '#/components/responses/DecidedOtherwise'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/transactions/{id}/rollback:
    post:
      operationId: rollbackTransaction
      tags: [transactions]
      summary: Roll a prepared transaction back
      description: |
        The participant of an external kind has not committed, and never will. Its message never becomes visible. Repeating is safe, as for
        `commit`; a commit that comes later gets 409. A 503 does not say whether the decision was taken: then repeat the request.
      parameters:
        - name: id
          in: path
          required: true
          schema:
            $ref: '#/components/schemas/PathID'
          example: order-2024-000021
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/AuditReason'
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: false
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/DecisionRequest'
            examples:
              nothing:
                summary: Nothing to add
                value: {}
      responses:
        '200':
          description: It is rolled back, by this request, an earlier one, or its expiry.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Transaction'
              examples:
                rolled_back: {$ref: '#/components/examples/ExternalRolledBack'}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NoTransaction'}
        '409': {$ref: '#/components/responses/DecidedOtherwise'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/decisions:
    post:
      operationId: decideTransactions
      tags: [transactions]
      summary: Decide many prepared transactions
      description: |
        Like `commit` and `rollback`, for up to 1,000 transactions at once. The decisions about all that are prepared are taken together, in one
        statement. `items` has the outcome of each, in the order of the request: its transaction, or the problem that a request
        of its own would have got. Where two decisions are about one id, the first counts.
      parameters:
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: array
              minItems: 1
              maxItems: 1000
              items:
                $ref: '#/components/schemas/Decision'
            examples:
              two:
                summary: One of each
                value:
                  - {id: order-2024-000021, decision: commit, result: {order_id: 4711}}
                  - {id: order-2024-000022, decision: rollback}
      responses:
        '200':
          description: Each decision has an outcome of its own.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/DecisionOutcomes'
              example:
                items:
                  - id: order-2024-000022
                    transaction: null
                    problem:
                      type: urn:txsvc:problem:conflict
                      title: Conflict with another request
                      status: 409
                      detail: 'the transaction was decided the other way: committed'
                      code: conflict
                      request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
                      state: committed
                      transaction_id: order-2024-000022
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/routes/preview:
    post:
      operationId: previewRoute
      tags: [routes]
      summary: Ask which queue a message would go to, and why
      description: |
        Asks the selector of a kind or of a topic, as a message would now. Nothing is sent or stored. The queues may be others
        when the message is really sent.
      parameters:
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/RouteQuery'
            examples:
              kind:
                summary: By a kind
                value: {kind: order.create, shard_key: acme}
              topic:
                summary: By a topic, with all that a selector may look at
                value:
                  topic: orders
                  shard_key: acme
                  selector_arg: canary
                  payload: {tenant: eu-1}
                  headers: {X-Lane: canary}
      responses:
        '200':
          description: Where it would go.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/RoutePreview'
              example:
                topic: orders
                queue: {broker: broker-a, id: 3}
                lane: null
                selector: hash
                reason: fnv1a64(shard_key) mod 8 = 3
                queues: 8
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404':
          description: '`unknown_kind`: no kind has this name. `not_found`: the configuration has no such topic.'
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
          content:
            application/problem+json:
              schema:
                $ref: '#/components/schemas/UnknownKindOrTopicProblem'
              example:
                type: urn:txsvc:problem:unknown_kind
                title: Unknown kind
                status: 404
                detail: no kind has the name "order.cancel"
                code: unknown_kind
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unroutable'}

  /v1/topics:
    get:
      operationId: listTopics
      tags: [routes]
      summary: The topics of the configuration
      description: The topics that the key may use, by name. Topics without kinds are included.
      parameters:
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: The topics.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Topics'
              example:
                items:
                  - {name: orders}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/KeysUnavailable'}
  /v1/topics/{topic}/queues:
    get:
      operationId: listTopicQueues
      tags: [routes]
      summary: The queues of a topic as the selectors see them
      parameters:
        - name: topic
          in: path
          required: true
          description: A topic of the configuration.
          schema:
            type: string
            minLength: 1
          example: orders
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: What is known now. Name servers are asked in the background, every few seconds.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/TopicQueues'
              example:
                topic: orders
                selector: hash
                on_change: refuse
                kinds:
                  - {kind: order.create, selector: hash, on_change: refuse}
                queues:
                  - {broker: broker-a, id: 0, writable: true, readable: true, accepted: true, answers: true}
                  - {broker: broker-b, id: 0, writable: false, readable: false, accepted: true, answers: false}
                changed_at: '2024-05-17T09:30:00.104211Z'
                accepted: {version: 1, at: '2024-05-12T08:00:00.000000Z', pause_ms: 0}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NoTopic'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unroutable'}

  /v1/topics/{topic}/usage:
    get:
      operationId: getTopicUsage
      tags: [routes]
      summary: Each queue's share of the shard keys, and each consumer group's lag
      description: |
        The shares come from the committed messages of the topic among the newest 10,000 transactions, as far as the key may see them. The
        lags come from the brokers, for which the service waits 2 s at most. If a broker does not answer, a right is missing, or the service
        is behind a proxy, `complete` is false, `detail` says why, and lags may be too low.
      parameters:
        - name: topic
          in: path
          required: true
          description: A topic of the configuration.
          schema:
            type: string
            minLength: 1
          example: orders
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: The shares, and the lags as far as the brokers show them.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/TopicUsage'
              example:
                topic: orders
                sample: {messages: 800, keys: 120, since: '2024-05-17T09:30:00.104211Z'}
                queues:
                  - {broker: broker-a, id: 0, messages: 210, keys: 30, key_share: 0.25}
                  - {broker: broker-a, id: 1, messages: 590, keys: 90, key_share: 0.75}
                groups:
                  - group: billing
                    lag: 12
                    queues: [{broker: broker-a, id: 0, offset: 198, lag: 12}, {broker: broker-a, id: 1, offset: 590, lag: 0}]
                    detail: null
                complete: true
                detail: null
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NoTopic'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/dead-letters:
    get:
      operationId: listDeadLetters
      tags: [operations]
      summary: Consumer groups that have given messages up
      description: |
        Counts the dead letters of each group: those of the service's topics, as far as the key may see their transactions. A dead letter
        stays until the broker deletes it by age, and is open until it is replayed. The service waits 2 s at most for the brokers. If a broker
        does not answer, a right is missing, or the service is behind a proxy, `complete` is false and `detail` says why.
      parameters:
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: The dead letters, as far as the brokers show them.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/DeadLetters'
              example:
                groups:
                  - {group: billing, topics: [orders], count: 2, newest_at: '2024-05-17T09:30:00.104000Z', open: 0, newest_open_at: null}
                complete: true
                detail: null
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/dead-letters/messages:
    get:
      operationId: listDeadLetterMessages
      tags: [operations]
      summary: The messages that consumer groups have given up
      description: |
        Lists dead letters of the service's topics, oldest first, as far as the key may see their transactions. A key with a tenant or
        with limits to kinds sees none without a transaction. The service waits 5 s at most for the brokers. If `complete` is false, dead
        letters may be missing, and an empty list does not mean that there are none.
      parameters:
        - name: group
          in: query
          description: Only those of this consumer group.
          schema: {$ref: '#/components/schemas/GroupName'}
        - name: topic
          in: query
          description: Only those of this topic.
          schema: {$ref: '#/components/schemas/FilterText'}
        - name: transaction
          in: query
          description: Only those of the transaction or further message with this id.
          schema: {$ref: '#/components/schemas/FilterText'}
        - name: message_id
          in: query
          description: Only those with this message id.
          schema: {$ref: '#/components/schemas/FilterText'}
        - name: since
          in: query
          description: Only those that were given up from then on.
          schema: {type: string, format: date-time}
        - name: until
          in: query
          description: Only those that were given up until then.
          schema: {type: string, format: date-time}
        - name: state
          in: query
          description: A dead letter is open until it is replayed.
          schema: {type: string, enum: [open, replayed, all], default: open}
        - name: payload
          in: query
          description: Add the bodies, which needs the scope `read:payload`. A page then ends early after 1 MiB of bodies.
          schema: {type: boolean, default: false}
        - name: limit
          in: query
          description: How many dead letters at most.
          schema: {type: integer, minimum: 1, maximum: 200, default: 50}
        - name: cursor
          in: query
          description: The `next_cursor` of the page before.
          schema: {type: string, minLength: 1}
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: One page.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/DeadLetterPage'
              example:
                items:
                  - group: billing
                    topic: orders
                    message_id: 7F0000010A2C18B4AAC27E5D1F3C0001
                    transaction: order-2024-000017
                    kind: orders
                    keys: [customer-42]
                    tag: created
                    tries: 17
                    dead_at: '2024-05-17T09:30:00.104000Z'
                    replayed_at: null
                    broker: broker-a
                    offset: 0
                next_cursor: null
                complete: true
                detail: null
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/dead-letters/replays:
    post:
      operationId: replayDeadLetters
      tags: [operations]
      summary: Hand dead letters to their consumer group again
      description: |
        Hands the group's open dead letters to that group alone, as far as `GET /v1/dead-letters/messages` would list them for the key. Each
        message keeps its id, topic and properties, and gets all its tries again. The group may be stopped. A replay needs the scope
        `operate`, and leaves an audit record.

        An ordered group behind a proxy is moved back to the message, so it also reads the later messages of that queue again. `repeats`
        counts them. That needs a key without a tenant and without limits to kinds.

        Repeating is safe, and so is hanging up: a dead letter stays open until the broker has accepted it. The answer can take minutes. An
        instance runs two replays at once, and answers 503 `overloaded` to more. A stop or a reload of the instance interrupts them.
      parameters:
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ReplayRequest'
            examples:
              all:
                summary: Count all open dead letters of a group
                value: {group: billing, reason: the tax service is back, dry_run: true}
              one:
                summary: Replay the message of one transaction
                value: {group: billing, transaction: order-2024-000017, reason: the address is fixed, dry_run: false}
      responses:
        '200':
          description: |
            One JSON object on each line, of the schema `ReplayLine`: `progress` about once a second, and at last the `result` or an `error`.
            An answer that ends without either was cut off.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/x-ndjson:
              schema:
                type: string
              example: |
                {"result":{"dry_run":false,"selected":36,"replayed":36,"failed":0,"repeats":0,"complete":true,"detail":null}}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/BehindProxy'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/consumer-groups:
    get:
      operationId: listConsumerGroups
      tags: [operations]
      summary: How far each consumer group is behind, and whether it is stuck
      description: |
        Lists the groups that read a topic of the service, as far as the key may use the topic. The instance asks the brokers every 15 s, and
        answers from memory. If a broker does not answer, a right is missing, or the service is behind a proxy, `complete` is false and
        `detail` says why.
      parameters:
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: The latest readings.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/ConsumerGroups'
              example:
                groups:
                  - group: billing
                    state: stuck
                    topics: [orders]
                    consumers: 2
                    lag: 31
                    oldest_seconds: 412.5
                    stall: {seconds: 412.5, topic: orders, queue: {broker: broker-a, id: 3}, offset: 1207}
                    detail: null
                complete: true
                detail: null
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/half-messages:
    get:
      operationId: listHalfMessages
      tags: [operations]
      summary: Half messages that brokers hold and nobody has ended
      description: |
        Those of the service's producer group, oldest first: at most 100 of each broker, and behind them the newest 100 that the broker has given
        up. A half message that the broker has not asked about yet is listed when it is older than 10 s. A key sees those of the transactions
        that it may see.

        The list changes nothing. A half message ends with its transaction: commit or roll back a prepared one, and redeliver a parked one.
        Everything else the service answers itself, at the next check-back.
      parameters:
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: What the brokers hold now.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/HalfMessages'
              example:
                items:
                  - id: order-2024-000017
                    message_id: 7F0000010A2C18B4AAC27E5D1F3C0001
                    kind: order.create
                    topic: orders
                    shard_key: customer-7
                    queue: {broker: broker-a, id: 3}
                    stored_at: '2024-05-17T09:30:00.104000Z'
                    checks: 2
                    given_up: false
                    state: prepared
                    delivery: none
                    answer: {said: prepared, at: '2024-05-17T09:31:10.000000Z'}
                brokers:
                  - {broker: broker-a, complete: true, detail: null}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/reconciliations:
    post:
      operationId: reconcile
      tags: [operations]
      summary: Compare delivered messages with the queues, and send missing ones again
      description: |
        Compares the messages that were delivered in a span of time with the brokers' queues. It needs the scope `read`, changes nothing, and
        compares the transactions that `GET /v1/transactions` would list for the key. It also finds this service's messages whose
        transactions the database has lost. An unknown `topic` is refused.

        With `repair`, it makes the missing messages pending again, and waits until they are visible or the sending stalls. That needs the
        scope `operate` and a `reason`, and leaves an audit record. A repair without `until` and `topic`, by a key that has no tenant and no
        limits to kinds or topics, also ends the losses that wait for an operator. Repeating is safe, and so is hanging up: messages that are
        pending again are still sent. A 503 does not say whether some are.

        The answer can take minutes. An instance runs two comparisons and two repairs at once, and answers 503 `overloaded` to more. A stop
        or a reload of the instance interrupts them.
      parameters:
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/ReconciliationRequest'
            examples:
              compare:
                summary: What is missing
                value: {since: '2024-05-17T09:00:00Z'}
              repair:
                summary: Send the missing messages of a topic again
                value: {since: '2024-05-17T09:00:00Z', topic: orders, repair: true, reason: broker-a has a new disk}
      responses:
        '200':
          description: |
            One JSON object on each line, of the schema `ReconciliationLine`: a `finding` for each message that is not in its queue once,
            `progress` about once a second, and at last the `result` or an `error`. An answer that ends without either was cut off.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/x-ndjson:
              schema:
                type: string
              example: |
                {"finding":{"verdict":"missing","id":"order-2024-000017","message_id":"7F0000010A2C18B4AAC27E5D1F3C0001","topic":"orders","queue":{"broker":"broker-a","id":3},"copies":0,"delivered_at":"2024-05-17T09:30:00.107402Z"}}
                {"result":{"whole":false,"since":"2024-05-17T09:00:00.000000Z","until":"2024-05-17T10:00:00.000000Z","reached":"2024-05-17T10:00:00.000000Z","compared":1204,"pending":0,"missing":1,"without_body":0,"resent":0,"unsent":0,"doubled":0,"expired":0,"unchecked":0,"unreadable":[],"groups":[]}}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/BehindProxy'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/losses:
    get:
      operationId: listLosses
      tags: [operations]
      summary: Messages that brokers have confirmed and lost
      description: |
        The losses that the service has noticed in the last 30 days, newest first. The counts are those of all tenants, kinds and topics. A key
        sees the groups of the topics that it may use.
      parameters:
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: The losses.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Losses'
              example:
                items:
                  - broker: broker-a
                    state: repaired
                    noticed_at: '2024-05-17T09:31:10.000000Z'
                    from: '2024-05-17T09:30:00.107402Z'
                    until: '2024-05-17T09:30:00.598113Z'
                    missing: 40
                    without_body: 0
                    empty_store: false
                    groups:
                      - {group: billing, topic: orders, queue: {broker: broker-a, id: 3}, offset: 90, cut: 60}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/brokers/{broker}/gone:
    post:
      operationId: retireBroker
      tags: [routes]
      summary: Declare a broker gone for good
      description: |
        For a broker that never comes back, or that was renamed. All replicas send its committed messages to other queues, in order for each
        key of an ordered kind, and use its queues no more. Accepted lists of queues lose them; keys that move are refused for 30 s then.
        Of messages that the broker may have made visible without an answer, there can be two copies with one `TX_ID`. With `dry_run`,
        nothing is done, and the answer says what would be. A 503 does not say whether this was noted: then repeat it.
      parameters:
        - $ref: '#/components/parameters/Broker'
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/BrokerRetirementRequest'
            example: {dry_run: false, reason: 'its host is lost'}
      responses:
        '200':
          description: What would be done (`dry_run`).
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/BrokerRetirement'
              example: {broker: broker-b, dry_run: true, messages: 1204, maybe_visible: 3, prepared: 0, topics: []}
        '202':
          description: It is noted. The messages follow within seconds.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/BrokerRetirement'
              example:
                broker: broker-b
                dry_run: false
                messages: 1204
                maybe_visible: 3
                prepared: 2
                topics:
                  - {topic: ledger, version: 2, queues: [{broker: broker-a, id: 0}, {broker: broker-a, id: 1}]}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NoBroker'}
        '409': {$ref: '#/components/responses/BrokerAnswers'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/brokers/{broker}/back:
    post:
      operationId: restoreBroker
      tags: [routes]
      summary: Use the queues of a broker again that was declared gone
      description: |
        For a broker that came back after all. Accepted lists of queues do not get its queues back by this; `txsvc route accept` does that.
      parameters:
        - $ref: '#/components/parameters/Broker'
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/BrokerRetirementRequest'
            example: {dry_run: false, reason: 'it was found again'}
      responses:
        '200':
          description: Its queues are used again, or, with `dry_run`, would be. The counts are 0.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/BrokerRetirement'
              example: {broker: broker-b, dry_run: false, messages: 0, maybe_visible: 0, prepared: 0, topics: []}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NoBroker'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/messages:
    post:
      operationId: sendMessages
      tags: [messages]
      summary: Send one message, or a batch, without a transaction
      description: |
        The topic's selector picks the queue, in every mode, also for batches and delayed messages. It picks the same queue for a
        transaction of that topic if it sees the same input; lanes by payload or header look at more than the shard key. Only
        topics of the configuration are served.

        **Modes.** Each promises something else:

        | `mode` | answer | promise |
        |---|---|---|
        | `sync` (default) | 201 | The broker has stored the message; `status` says how safely. 504 `unconfirmed`: the message may be stored. Any other error but 500: the message is not stored. |
        | `async` | 202 | The message waits in the memory of this instance and is sent in the background: in order for each queue (a message whose reply is missing may come later), never twice, and for at most 30 s while the broker takes nothing. It is lost when the process dies; a stop by SIGTERM sends it first. The outcome is in `txsvc_messages_total` and, unless it is SEND_OK, in the log. 503 `overloaded` when 10,000 messages or 64 MiB wait already. |
        | `oneway` | 202 | The message was handed to the connection to the broker, and the broker sends no answer. So nobody learns whether it arrives, and such messages may overtake each other. |

        **There is no idempotency here**: a request that is repeated sends a second message. Where that matters, run a
        transaction, whose id makes it repeatable.

        **Batches** have up to 1,000 messages and, with their properties, up to 4 MiB. They are stored whole or not at all, one
        after the other in one queue. What is too large is refused, not split. They cannot be delayed. A selector that looks
        at the payload sees the first message's body; one with lanes wants all messages to be of one lane.

        **Compacted topics** (`cleanup.policy=COMPACTION`) keep the last message of each key: a message without `keys` is refused
        with 400, in every mode and in batches, as soon as the broker has told this instance of the topic.

        **Delays.** `delay_level` is one of RocketMQ's levels, `deliver_at` a time of RocketMQ 5. The message appears in the
        queue of the answer when its time has come.
      parameters:
        - $ref: '#/components/parameters/Traceparent'
        - $ref: '#/components/parameters/RequestID'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/MessageRequest'
            examples:
              single:
                summary: One message
                value:
                  topic: orders
                  shard_key: acme
                  body: {note: packed}
                  tag: packed
                  keys: [PO-17]
                  properties: {tenant: eu-1}
              batch:
                summary: A batch
                value:
                  topic: orders
                  shard_key: acme
                  batch:
                    - {body: {note: packed}, tag: packed}
                    - {body_base64: aGVsbG8=, keys: [PO-18], properties: {tenant: eu-1}}
              delayed:
                summary: Visible in ten seconds
                value: {topic: orders, shard_key: acme, body: {note: remind}, delay_level: 3}
              timed:
                summary: Visible at a time; one that is over means at once
                value: {topic: orders, shard_key: acme, body: {note: remind}, deliver_at: '2024-05-17T09:30:00Z'}
              async:
                summary: In the background
                value: {topic: orders, shard_key: acme, body: {note: seen}, mode: async}
              oneway:
                summary: One-way
                value: {topic: orders, shard_key: acme, body: {note: seen}, mode: oneway}
      responses:
        '201': {$ref: '#/components/responses/Sent'}
        '202': {$ref: '#/components/responses/Accepted'}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/PayloadTooLarge'}
        '415': {$ref: '#/components/responses/UnsupportedMediaType'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/MessageInternal'}
        '503': {$ref: '#/components/responses/MessageUnavailable'}
        '504': {$ref: '#/components/responses/Unconfirmed'}

  /v1/audit:
    get:
      operationId: listAudit
      tags: [operations]
      summary: Who did what that needs the scope operate
      description: |
        Audit records, newest first: one for each request that changes something and needs the scope `operate`, also for those that were
        refused. A record is written before the deed; a deed whose record cannot be written is not done. A key with a
        tenant sees the records of its tenant, and a key that is limited to kinds or topics none (403). Requests without a valid
        key leave no record. Records are kept for 90 days, or as long as transactions where that is longer.
      parameters:
        - name: limit
          in: query
          description: How many records.
          schema: {type: integer, minimum: 1, maximum: 200, default: 50}
        - name: cursor
          in: query
          description: The `next_cursor` of the page before.
          schema: {type: string, minLength: 1}
          example: YXVkaXQ6MTc
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: One page.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/AuditRecords'
              example:
                items:
                  - id: '18'
                    at: '2024-05-17T09:30:00.104211Z'
                    request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
                    principal: oncall
                    tenant: null
                    remote: 10.1.2.3
                    action: POST /v1/transactions/{id}/redeliver
                    target: order-2024-000017
                    filter: null
                    reason: the topic takes messages of this size now
                    outcome: done
                    status: 202
                next_cursor: YXVkaXQ6MTg
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}

  /v1/activity:
    get:
      operationId: getActivity
      tags: [operations]
      summary: What all replicas have done in the last hour or day
      description: |
        The counts of the console's overview. Each replica adds its counts every two seconds, and loses the last ones if it is killed, so do not
        use them for accounting. They cover all tenants, kinds and topics, so a key that is limited to some of these gets 403.
      parameters:
        - name: span
          in: query
          description: An `hour` has 60 steps of a minute, and a `day` has 96 steps of 15 minutes.
          schema:
            type: string
            enum: [hour, day]
            default: hour
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: The counts.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
            X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Activity'
              example:
                at: '2024-05-17T09:30:41.000000Z'
                step_seconds: 60
                backlog: {at: '2024-05-17T09:30:39.000000Z', waiting: 3, parked: 0, oldest_seconds: 0.02}
                total:
                  {from: '2024-05-17T08:31:00.000000Z', committed: 5210, refused: {rejected: 4}, failed: {broker_unavailable: 20}, sent: 0,
                   visible: 5207, median_seconds: 0.002, p99_seconds: 0.04, waiting: 31, oldest_seconds: 12.5}
                steps:
                  - {from: '2024-05-17T09:30:00.000000Z', committed: 80, refused: {}, failed: {}, sent: 0,
                     visible: 77, median_seconds: 0.002, p99_seconds: 0.01, waiting: 3, oldest_seconds: 0.02}
        '400': {$ref: '#/components/responses/InvalidRequest'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/kinds:
    get:
      operationId: listKinds
      tags: [configuration]
      summary: The configured kinds
      parameters:
        - $ref: '#/components/parameters/RequestID'
      responses:
        '200':
          description: All kinds, sorted by name. They change only with a restart.
          headers:
            X-Request-Id: {$ref: '#/components/headers/RequestID'}
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Kinds'
              example:
                items:
                  - name: order.create
                    path: /v1/orders
                    topic: orders
                    tag: created
                    selector: hash
                    local: handler
                    has_schema: true
                    schema: {type: object, required: [customer, currency, items]}
                    ordered: false
                    delivery: half
                    fallback: reject
                    body: payload
                    batch: false
                    fixed_tag: true
                    immunity_ms: null
                    timeout_ms: 5000
                    result_limit: 65536
                    messages: []
                    idempotency_window_ms: 604800000
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '503': {$ref: '#/components/responses/KeysUnavailable'}

  /healthz:
    get:
      operationId: getHealth
      security: []
      tags: [operations]
      summary: Is the process alive
      description: Looks at no dependency; a failure means that the process has to be restarted.
      responses:
        '200':
          description: It is.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Health'
              example: {status: ok}
        '403': {$ref: '#/components/responses/Forbidden'}

  /readyz:
    get:
      operationId: getReadiness
      security: []
      tags: [operations]
      summary: Can requests be served now
      description: Checks every dependency, each time. Takes at most 3 seconds.
      responses:
        '200':
          description: |
            Every dependency can be used, or (`degraded`) as much of them as it takes to serve most requests.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Readiness'
              example:
                status: degraded
                checks:
                  - {name: database, ok: true, detail: ''}
                  - {name: 'broker:broker-b', ok: false, detail: does not answer}
                  - {name: 'topic:orders', ok: false, detail: '4 of 8 accepted queues can be used; missing broker-b:0-3; changed 12s ago, from 8 queues'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503':
          description: A dependency that every request needs does not work; its `detail` says why. This is no problem document.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Readiness'
              example:
                status: not_ready
                checks:
                  - {name: database, ok: true, detail: ''}
                  - {name: 'topic:orders', ok: false, detail: the topic orders does not exist}

  /balancerz:
    get:
      operationId: getBalancerCheck
      security: []
      tags: [operations]
      summary: Does this instance take requests
      description: |
        For balancers. It looks at no dependency, and fails only while the instance stops; one that starts does not answer yet. While a broker or the
        database is away, the service answers what it can, and refuses the rest with `Retry-After`.
      responses:
        '200':
          description: It does.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Health'
              example: {status: ok}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503':
          description: It stops, and requests should go elsewhere. This is no problem document.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Stopping'
              example: {status: stopping}

  /metrics:
    get:
      operationId: getMetrics
      security: [{}, {bearer: []}]
      tags: [operations]
      summary: Metrics for Prometheus
      responses:
        '200':
          description: The text exposition format, or OpenMetrics or protobuf when asked for by `Accept`.
          content:
            text/plain:
              schema: {type: string}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '503': {$ref: '#/components/responses/KeysUnavailable'}
        '500': {$ref: '#/components/responses/Internal'}

  /openapi.yaml:
    get:
      operationId: getContract
      security: [{}, {bearer: []}]
      tags: [operations]
      summary: This document
      description: |
        If the service has keys, only a key with the scope `read` gets the endpoints and schemas of the kinds that it may use. All other requests get
        the general API.
      responses:
        '200':
          description: The OpenAPI document.
          content:
            application/yaml:
              schema: {type: object}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/TooManyOfOneKey'}
        '503': {$ref: '#/components/responses/KeysUnavailable'}

  /docs:
    get:
      operationId: getDocs
      security: []
      tags: [operations]
      summary: This document as a page
      description: Everything that the page needs comes from this instance.
      responses:
        '200':
          description: The page.
          content:
            text/html:
              schema: {type: string}
        '403': {$ref: '#/components/responses/Forbidden'}

  /:
    get:
      operationId: getRoot
      security: []
      tags: [operations]
      summary: The console, for people who open the service's address in a browser
      description: The same page as `/console`.
      responses:
        '200':
          description: The page.
          content:
            text/html:
              schema: {type: string}
        '403': {$ref: '#/components/responses/Forbidden'}

  /console:
    get:
      operationId: getConsole
      security: []
      tags: [operations]
      summary: The console, a page for those who run the service
      description: It asks for a key, and uses this API with it. Everything that the page needs comes from this instance.
      responses:
        '200':
          description: The page.
          content:
            text/html:
              schema: {type: string}
        '403': {$ref: '#/components/responses/Forbidden'}

# Any JSON is written as no keyword at all, and each enum has a type: generators of clients make types of that which compile.
components:
  securitySchemes:
    bearer:
      type: http
      scheme: bearer
      description: A key that `txsvc keys new` has made, or a JSON Web Token of the configured issuer.

  parameters:
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      description: |
        The transaction's id, instead of the field `id`: as a string of structured header fields (`"order-17"`, RFC 9651), or
        literally, without quotes. When both are given they must be equal.
      schema:
        type: string
        pattern: ^("([!#-\[\]-~]|\\["\\])+"|[!#-~][!-~]*)$
        maxLength: 512
      example: '"order-2024-000017"'
    Traceparent:
      name: traceparent
      in: header
      description: W3C Trace Context. Passed on as a property of the message when it is valid, ignored otherwise. So is the header `tracestate`.
      schema:
        type: string
      example: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01
    AuditReason:
      name: X-Audit-Reason
      in: header
      description: Why this is asked for. It stands in the audit record.
      schema:
        type: string
        maxLength: 500
      example: the topic takes messages of this size now
    Wait:
      name: wait
      in: query
      description: |
        `delivered`: the answer comes when the messages are visible, or as they are after about 30 seconds. Otherwise it comes when the broker
        has answered, a few seconds later at most.
      schema:
        type: string
        enum: [delivered]
      example: delivered
    RequestID:
      name: X-Request-Id
      in: header
      description: |
        An id of this request, for the logs: up to 128 printable ASCII characters without spaces. One is made when it is
        missing or has another form.
      schema:
        type: string
      example: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    Broker:
      name: broker
      in: path
      required: true
      description: A broker's name.
      schema:
        type: string
        minLength: 1
        maxLength: 255
      example: broker-b

  headers:
    RequestID:
      description: The request's `X-Request-Id`, or the one that was made.
      required: true
      schema:
        type: string
        pattern: ^[!-~]{1,128}$
      example: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    Location:
      description: Where the transaction can be asked for.
      required: true
      schema:
        type: string
        format: uri-reference
      example: /v1/transactions/order-2024-000017
    Replayed:
      description: |
        `true` on an answer that repeats an earlier one: nothing was done. Absent otherwise.
      schema:
        type: string
        enum: ['true']
    Challenge:
      description: What would be needed (RFC 6750, section 3).
      required: true
      schema:
        type: string
      example: Bearer realm="txsvc", error="invalid_token", error_description="the key has expired"
    RetryAfter:
      description: Whole seconds to wait before the next try.
      required: true
      schema:
        type: integer
        minimum: 1
      example: 2
    AcceptEncoding:
      description: The encodings that a body may have, where it had another one.
      schema:
        type: string
      example: gzip, identity
    CacheControl:
      description: No answer may be stored.
      schema:
        type: string
        enum: [no-store]
    ContentTypeOptions:
      description: Answers are what their Content-Type says.
      schema:
        type: string
        enum: [nosniff]

  schemas:
    ID:
      type: string
      description: |
        A transaction's id, of printable ASCII characters without spaces; not `.` or `..`, which clients take out of a path.
        Each tenant has ids of its own. Where there are tenants, a key without one cannot use an id with a slash.
      minLength: 1
      maxLength: 255
      pattern: ^(\.{0,2}[!-\-/-~][!-~]*|\.{3}[!-~]*)$

    PathID:
      type: string
      description: |
        A transaction's id. A key with `operate` and without a tenant names a tenant's transaction by its full id, `tenant/id`; the
        slash is `%2F` in a path.
      minLength: 1
      maxLength: 319
      pattern: ^(\.{0,2}[!-\-/-~][!-~]*|\.{3}[!-~]*)$

    KindRequest:
      type: object
      description: One transaction; the kind is given by the path.
      additionalProperties: false
      required: [shard_key, payload]
      properties:
        shard_key:
          $ref: '#/components/schemas/ShardKey'
        payload:
          $ref: '#/components/schemas/Payload'
        id:
          $ref: '#/components/schemas/ID'
        selector_arg:
          $ref: '#/components/schemas/SelectorArg'
        local_arg:
          $ref: '#/components/schemas/LocalArg'
        tag:
          $ref: '#/components/schemas/Tag'
        keys:
          $ref: '#/components/schemas/Keys'
        properties:
          $ref: '#/components/schemas/Properties'
        expires_after:
          $ref: '#/components/schemas/ExpiresAfter'
        check_after:
          $ref: '#/components/schemas/CheckAfter'

    TransactionRequest:
      type: object
      description: One transaction of the named kind.
      additionalProperties: false
      required: [kind, shard_key, payload]
      properties:
        kind:
          type: string
          description: A kind's name, see `GET /v1/kinds`. At most 255 bytes.
          minLength: 1
          maxLength: 255
          example: order.create
        shard_key:
          $ref: '#/components/schemas/ShardKey'
        payload:
          $ref: '#/components/schemas/Payload'
        id:
          $ref: '#/components/schemas/ID'
        selector_arg:
          $ref: '#/components/schemas/SelectorArg'
        local_arg:
          $ref: '#/components/schemas/LocalArg'
        tag:
          $ref: '#/components/schemas/Tag'
        keys:
          $ref: '#/components/schemas/Keys'
        properties:
          $ref: '#/components/schemas/Properties'
        expires_after:
          $ref: '#/components/schemas/ExpiresAfter'
        check_after:
          $ref: '#/components/schemas/CheckAfter'

    ShardKey:
      type: string
      description: |
        Routes the message: with the selectors that hash it, the same key always goes to the same queue. It is also the
        message's `SHARDING_KEY`. The characters U+0000 to U+0002 are not allowed.
      minLength: 1
      maxLength: 255
      pattern: ^[^\x00-\x02]*$
      example: acme
    Payload:
      description: |
        The business payload, any JSON: the input of the local transaction and, byte for byte as it was sent, the body of
        the message. The kind may have a JSON Schema for it. Together with the properties at most 4 MiB.
      example: {customer: acme, currency: EUR, items: [{sku: A-1, quantity: 2, amount_minor: 1250}]}
    SelectorArg:
      description: |
        Second argument of the selector, apart from the shard key, any JSON. The selector `queue` takes a queue's id, or an
        object of `broker` and `id`. The selector `lanes`, where the lane is named here, takes a string, or an object of `lane`
        and `arg`, of which `arg` is for the selector within the lane.
      example: 3
    LocalArg:
      description: Argument of the local transaction only, any JSON. It is never sent to the broker.
      example: {note: only for the local transaction}
    ExpiresAfter:
      type: [string, 'null']
      description: |
        Of external kinds only, in place of the kind's `expires_after`: when this transaction expires; see `expires_at`. A time with its unit,
        from 1s to 720h.
      pattern: ^([0-9]{1,7}(\.[0-9]{1,3})?(ms|s|m|h)){1,4}$
      example: 45m
    CheckAfter:
      type: [string, 'null']
      description: |
        Of external kinds with a `check_url` only, in place of the kind's `check_after`: when the participant is asked about this transaction first,
        also where the broker asks back sooner. A time with its unit, from 1s to 1h.
      pattern: ^([0-9]{1,7}(\.[0-9]{1,3})?(ms|s|m|h)){1,4}$
      example: 10s
    Tag:
      type: [string, 'null']
      description: |
        RocketMQ tag, by which consumers filter, instead of the kind's own. At most 127 bytes; without `||`, ASCII spaces at its
        ends, and the characters U+0000 to U+0002; not `*`. A kind with `fixed_tag` accepts only its own tag; that is the default on a topic with tags.
      maxLength: 127
      pattern: "^(\\||[^*|\\x00-\\x02\\t-\\r ]|\\|[^|\\x00-\\x02\\t-\\r ]|[^|\\x00-\\x02\\t-\\r ]\\||\\|[^|\\x00-\\x02]\\||([^|\\x00-\\x02\\t-\\r ]|\\|[^|\\x00-\\x02])\\|?([^|\\x00-\\x02]\\|?)*([^|\\x00-\\x02\\t-\\r ]|[^|\\x00-\\x02]\\|))?$"
      example: created
    Keys:
      type: [array, 'null']
      description: Keys to find the message by, in addition to the transaction's id. Without spaces, which separate them.
      items:
        type: string
        minLength: 1
        pattern: ^[^ \t\r\n\x00-\x02]+$
      example: [PO-17]
    Properties:
      type: [object, 'null']
      description: |
        User properties of the message. Names that RocketMQ's brokers or clients act upon (`KEYS`, `UNIQ_KEY`, `DELAY` and the
        like, and all that begin with `__`, `_SYS_` or `TIMER_`), and those that this service sets (`SHARDING_KEY`, `TX_ID`,
        `TX_KIND`, `TX_PARENT`, `traceparent`) are refused, with the reason. Properties, keys, tag, id and
        shard key have at most 30,719 bytes together.
      propertyNames:
        minLength: 1
        pattern: ^[^\x00-\x02]*$
      additionalProperties:
        type: string
        minLength: 1
        pattern: ^[^\x00-\x02]*$
      example: {tenant: eu-1}

    MessageRequest:
      type: object
      description: One message (`body` or `body_base64`, and the fields that belong to it), or a `batch`.
      additionalProperties: false
      required: [topic, shard_key]
      properties:
        topic:
          type: string
          description: One of the topics of the configuration.
          minLength: 1
          example: orders
        shard_key:
          $ref: '#/components/schemas/ShardKey'
        selector_arg:
          $ref: '#/components/schemas/SelectorArg'
        mode:
          type: string
          enum: [sync, async, oneway]
          default: sync
        body:
          $ref: '#/components/schemas/Body'
        body_base64:
          $ref: '#/components/schemas/BodyBase64'
        tag:
          $ref: '#/components/schemas/MessageTag'
        keys:
          $ref: '#/components/schemas/MessageKeys'
        properties:
          $ref: '#/components/schemas/Properties'
        delay_level:
          type: integer
          description: |
            The message becomes visible after the delay of this level. The broker's `messageDelayLevel` says which levels there
            are. By default 1 to 18 are 1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h. Other levels get 400.
          minimum: 1
          example: 3
        deliver_at:
          type: string
          format: date-time
          description: |
            The message becomes visible at this time (RFC 3339), to the second, or at once if the time is over. At most 3 days
            ahead. This needs RocketMQ 5 with its timer (`timerWheelEnable`, on by default). If the broker has none, the answer is
            400, except with `mode` async (the log says so) and oneway (nobody learns).
          example: '2024-05-17T09:30:00Z'
        batch:
          type: array
          description: Messages for one queue, in this order.
          minItems: 1
          maxItems: 1000
          items:
            $ref: '#/components/schemas/BatchMessage'
      # Generators of clients want alternatives of an object in an allOf, and know no schemas that are true or false.
      allOf:
        - oneOf:
            - required: [body]
              properties: {batch: {not: {}}}
            - required: [body_base64]
              properties: {batch: {not: {}}}
            - required: [batch]
              properties:
                body: {not: {}}
                body_base64: {not: {}}
                tag: {not: {}}
                keys: {not: {}}
                properties: {not: {}}
                delay_level: {not: {}}
                deliver_at: {not: {}}
      not:
        required: [delay_level, deliver_at]
    BatchMessage:
      type: object
      description: One message of a batch.
      additionalProperties: false
      properties:
        body:
          $ref: '#/components/schemas/Body'
        body_base64:
          $ref: '#/components/schemas/BodyBase64'
        tag:
          $ref: '#/components/schemas/MessageTag'
        keys:
          $ref: '#/components/schemas/MessageKeys'
        properties:
          $ref: '#/components/schemas/Properties'
      allOf:
        - oneOf:
            - required: [body]
            - required: [body_base64]
    Body:
      description: |
        The message's body, any JSON, byte for byte as it was sent. Body and properties have at most 4 MiB together, in a batch all
        bodies and properties.
      example: {note: packed}
    BodyBase64:
      type: string
      format: byte
      description: |
        The message's body, of any bytes but at least one, in Base64 with padding (RFC 4648, section 4). The request has at most
        5 MiB, which leaves about 3.7 MiB to a body in this form.
      minLength: 4
      pattern: ^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$
      example: aGVsbG8=
    MessageTag:
      type: [string, 'null']
      description: |
        RocketMQ tag, by which consumers filter. At most 127 bytes; without `||`, ASCII spaces at its ends, and the characters U+0000
        to U+0002; not `*`. Tag filters of rocketmq-client-go do not match tags that are not ASCII.
      maxLength: 127
      pattern: "^(\\||[^*|\\x00-\\x02\\t-\\r ]|\\|[^|\\x00-\\x02\\t-\\r ]|[^|\\x00-\\x02\\t-\\r ]\\||\\|[^|\\x00-\\x02]\\||([^|\\x00-\\x02\\t-\\r ]|\\|[^|\\x00-\\x02])\\|?([^|\\x00-\\x02]\\|?)*([^|\\x00-\\x02\\t-\\r ]|[^|\\x00-\\x02]\\|))?$"
      example: packed
    MessageKeys:
      type: [array, 'null']
      description: Keys to find the message by. Without spaces, which separate them.
      items:
        type: string
        minLength: 1
        pattern: ^[^ \t\r\n\x00-\x02]+$
      example: [PO-17]
    Receipt:
      type: object
      description: Messages that were taken on.
      additionalProperties: false
      required: [status, advice, mode, topic, shard_key, queue, route, message_ids]
      properties:
        status:
          type: string
          description: |
            How the broker has stored the messages, or `ACCEPTED` where that is not known (`async`, `oneway`). With every other
            status they are stored and visible to consumers. `SEND_OK`: as safely as the broker is configured to.
            `FLUSH_DISK_TIMEOUT`: not flushed to disk in time (`flushDiskType=SYNC_FLUSH`). `FLUSH_SLAVE_TIMEOUT`: no slave
            confirmed in time. `SLAVE_NOT_AVAILABLE`: no slave could take them (`brokerRole=SYNC_MASTER`, both). They may be
            lost with the broker's host then; sending them again makes a second one. In a `TRANSACTION` topic behind a RocketMQ
            proxy, `SEND_OK` says as much as a transaction's `delivered`.
          enum: [SEND_OK, FLUSH_DISK_TIMEOUT, FLUSH_SLAVE_TIMEOUT, SLAVE_NOT_AVAILABLE, ACCEPTED]
        advice:
          type: [string, 'null']
          description: What the status means for the caller; null with `SEND_OK`.
        mode:
          type: string
          enum: [sync, async, oneway]
        topic:
          type: string
        shard_key:
          type: string
        queue:
          description: Null in a `NORMAL` topic behind a RocketMQ proxy, which picks the queue itself.
          oneOf: [{$ref: '#/components/schemas/Queue'}, {type: 'null'}]
        route:
          $ref: '#/components/schemas/Route'
        message_ids:
          type: array
          description: |
            RocketMQ's client-side message ids (`UNIQ_KEY`), as `mqadmin queryMsgByUniqueKey` takes them: one for each message, in
            the order of the request.
          items:
            type: string
    SentReceipt:
      allOf:
        - $ref: '#/components/schemas/Receipt'
        - properties:
            status: {type: string, enum: [SEND_OK, FLUSH_DISK_TIMEOUT, FLUSH_SLAVE_TIMEOUT, SLAVE_NOT_AVAILABLE]}
            mode: {type: string, enum: [sync]}
    AcceptedReceipt:
      allOf:
        - $ref: '#/components/schemas/Receipt'
        - properties:
            status: {type: string, enum: [ACCEPTED]}
            mode: {type: string, enum: [async, oneway]}

    Transaction:
      type: object
      description: |
        A transaction, as far as it is known. All fields but `deliver_at`, `messages`, `payload`, `payload_base64`, `keys`, `properties`, `verdict` and `history` are always there; one that is not known or not set is null. While
        the `state` is `unknown` and the instance that is asked knows nothing else of the id, only `id`, `state` and
        `delivery` are set.
      additionalProperties: false
      required:
        - id
        - tenant
        - kind
        - state
        - delivery
        - shard_key
        - topic
        - tag
        - queue
        - message_id
        - route
        - result
        - error
        - created_at
        - decided_at
        - delivered_at
        - expires_at
        - replayed
      properties:
        id:
          $ref: '#/components/schemas/ID'
        tenant:
          type: [string, 'null']
          description: |
            The tenant of the key with which the transaction was posted; null without one. A consumer sees it before the id: `TX_ID` is
            `tenant/id`.
        kind:
          type: [string, 'null']
        state:
          type: string
          description: |
            The local transaction. `committed` and `rolled_back` are final. `unknown`: its COMMIT was sent, and the outcome is
            being found out; ask again. `prepared`: a participant decides, in a database of its own, and has not yet.
          enum: [prepared, committed, rolled_back, unknown]
        delivery:
          type: string
          description: |
            The message. `none`: there is nothing to deliver, or it is not known yet whether there is. `pending`: it will
            become visible. `delivered`: the broker has confirmed that it is visible to consumers. Of several `messages`: `delivered` when all are,
            apart from further ones that were scheduled or given up. A scheduled message is `pending`, and a cancelled one `none`.
            In a `TRANSACTION` topic behind a RocketMQ proxy, `delivered` says less: the broker has stored the half message, and the proxy
            has taken its commit. If that commit gets lost, the message becomes visible only after the broker's check-back.
          enum: [none, pending, delivered]
        shard_key:
          type: [string, 'null']
        topic:
          type: [string, 'null']
        tag:
          type: [string, 'null']
        queue:
          description: Null until it is chosen, and in a `NORMAL` topic behind a RocketMQ proxy, which picks the queue itself.
          oneOf: [{$ref: '#/components/schemas/Queue'}, {type: 'null'}]
        message_id:
          type: [string, 'null']
          description: RocketMQ's client-side message id (`UNIQ_KEY`), as `mqadmin queryMsgByUniqueKey` takes it.
        route:
          oneOf: [{$ref: '#/components/schemas/Route'}, {type: 'null'}]
        result:
          description: |
            The JSON that the local transaction returned; at most the kind's `result_limit` bytes. If a message has the result as its body, it is null
            for keys without the scope `read:payload`, except in answers to the request or decision that made it. The same holds if the transaction
            has further messages, and its kind is no longer configured.
        payload:
          description: |
            The message's body. Only in answers of `GET /v1/transactions/{id}`, and only to keys with the scope `read:payload`; null where it is not
            kept any more, or is a published body that is not JSON.
        payload_base64:
          type: string
          description: A body that is not JSON, in Base64. Only where `payload` is null for that reason.
        keys:
          type: array
          items: {type: string}
          description: The keys that the caller gave the message, if any. Only together with `payload`.
        properties:
          type: object
          additionalProperties: {type: string}
          description: The properties that the caller gave the message, if any. Only together with `payload`.
        error:
          oneOf: [{$ref: '#/components/schemas/TransactionError'}, {type: 'null'}]
        created_at:
          type: [string, 'null']
          format: date-time
          description: When the service began to work on the request. All times are in UTC with microseconds.
        decided_at:
          type: [string, 'null']
          format: date-time
          description: |
            When the local transaction was decided: at the end of its statements, when its row was written, immediately before the
            COMMIT.
        deliver_at:
          type: string
          format: date-time
          description: Only of a message that was scheduled. It is not visible before this time, and has no `message_id` until then.
        delivered_at:
          type: [string, 'null']
          format: date-time
          description: When the broker's confirmation was noted.
        expires_at:
          type: [string, 'null']
          format: date-time
          description: |
            When a prepared transaction expires; `null` if it has no expiry. Without a `check_url`, it is rolled back then. With one, it is rolled back
            when its participant answers `unknown` after this time, and it stays prepared while the participant is silent.
        messages:
          type: array
          description: |
            All messages, of a transaction that has several: that of the transaction itself first, and then the further ones that its kind, its handler
            or its SQL has published. They are transactions of the kind `txsvc.publish` by themselves.
          items:
            $ref: '#/components/schemas/TransactionMessage'
        replayed:
          type: boolean
          description: This answer repeats that of an earlier request with the same id; nothing was done.
        verdict:
          type: string
          description: |
            Only in answers of `redeliver`, if a message was `delivered`. `there`: it is in its queue, and nothing was sent. `expired`: the broker
            has deleted it because of its age. `resent`: the broker has lost it, and it is sent again. `unchecked`: its queue cannot be read, because
            the broker does not answer or is behind a proxy. `without_body`: the broker has lost it, and its body is no longer kept. Of several
            `messages`, it is the last of these that is true for any.
          enum: [there, expired, resent, unchecked, without_body]
        history:
          type: array
          description: |
            What happened beyond the usual, oldest first: of `GET /v1/transactions/{id}` only, and there always. It has about the 100
            newest events. A transaction that is delivered at once has none.
          items:
            $ref: '#/components/schemas/Event'

    TransactionMessage:
      type: object
      additionalProperties: false
      required: [id, topic, shard_key, tag, queue, delivery, delivered_at, error]
      properties:
        id:
          type: string
          description: Its `TX_ID`, without the tenant. `GET /v1/transactions/{id}` has more of it.
        topic:
          type: string
        shard_key:
          type: string
        tag:
          type: [string, 'null']
        queue:
          description: Null until it is chosen, just before a further message is sent, and in a `NORMAL` topic behind a RocketMQ proxy.
          oneOf: [{$ref: '#/components/schemas/Queue'}, {type: 'null'}]
        delivery:
          type: string
          enum: [none, pending, delivered]
        deliver_at:
          type: string
          format: date-time
          description: Only of a message that was scheduled. It is not visible before this time.
        delivered_at:
          type: [string, 'null']
          format: date-time
        error:
          oneOf: [{$ref: '#/components/schemas/TransactionError'}, {type: 'null'}]
    FilterText:
      type: string
      minLength: 1
      maxLength: 255
      pattern: ^[^\x00-\x02]*$
    TransactionPage:
      type: object
      additionalProperties: false
      required: [items, next_cursor]
      properties:
        items:
          type: array
          maxItems: 200
          items:
            $ref: '#/components/schemas/Transaction'
        next_cursor:
          type: [string, 'null']
          description: Where the next page begins; null on the last one.
        remaining:
          type: object
          description: Only with `order=deliver_at`. The number of items on this page and on all later ones.
          additionalProperties: false
          required: [count, exact]
          properties:
            count: {type: integer}
            exact:
              type: boolean
              description: False if the search has ended after 20,000 messages, so that there may be more.
    Event:
      type: object
      additionalProperties: false
      required: [at, event, by, detail]
      properties:
        at:
          type: string
          format: date-time
        event:
          type: string
          description: |
            `checkback`: a broker asked what is to become of a half message, and `detail` is the answer: `commit`, `rollback`,
            `unknown` or `prepared`, after which it asks again. `fenced`: the message of an attempt, which `detail` names, can never become visible any
            more. `delivery_failed`: an attempt to deliver the message failed, and it was not sent. `delivery_unconfirmed`: the broker did
            not answer one, and may have executed it. `delivered`: by the service itself, or not at the first attempt. `rerouted`: the message
            got another queue. `parked`: the broker refuses it for good. `redelivered`: somebody asked for one more attempt, or
            the broker has lost the message. `asked`: a participant was
            asked, and `detail` says what came of it. `decided`: a prepared transaction was, `detail` says how. Further ones may come.
          examples: [checkback, asked, decided, fenced, delivery_failed, delivery_unconfirmed, delivered, rerouted, parked, redelivered]
        by:
          type: [string, 'null']
          description: |
            The part of the service, as the label `path` of `txsvc_deliveries_total` has it; of `redelivered`, the name of the key that was
            used, `checkback` or `repair`; of `decided`, who decided: `api`, `operator`, `check` or `expiry`.
        detail:
          type: [string, 'null']
          description: For people. It has nothing of the payload.
    RedeliveryRequest:
      type: object
      additionalProperties: false
      required: [dry_run, reason]
      properties:
        dry_run:
          type: boolean
          description: Only say what would be done. It has no default, so that nobody takes the one for the other.
        reason:
          type: string
          minLength: 1
          maxLength: 500
          description: For those who read the history later.
        limit:
          type: integer
          minimum: 1
          maximum: 100000
          default: 1000
        kind: {$ref: '#/components/schemas/FilterText'}
        topic: {$ref: '#/components/schemas/FilterText'}
        shard_key: {$ref: '#/components/schemas/FilterText'}
        created_after: {type: string, format: date-time}
        created_before: {type: string, format: date-time}
    Redeliveries:
      type: object
      additionalProperties: false
      required: [dry_run, count, more, ids]
      properties:
        dry_run: {type: boolean}
        count:
          type: integer
          minimum: 0
          description: How many messages these are.
        more:
          type: boolean
          description: There are others, beyond the limit or beyond the time of one request.
        ids:
          type: array
          description: The first 100 of them, oldest first.
          maxItems: 100
          items:
            $ref: '#/components/schemas/ID'

    ReconciliationRequest:
      type: object
      additionalProperties: false
      required: [since]
      properties:
        since:
          type: string
          format: date-time
          description: Compare the messages that were delivered from then on.
        until:
          type: string
          format: date-time
          description: And until then, which must not be before `since`. The default is now.
        topic: {$ref: '#/components/schemas/FilterText'}
        repair:
          type: boolean
          description: Send the missing messages again. Without it, nothing is changed.
        reason:
          type: string
          minLength: 1
          maxLength: 500
          description: For the audit record and the history. A repair requires it.
    ReconciliationLine:
      type: object
      description: One line of the answer of `POST /v1/reconciliations`. It has one of these fields.
      additionalProperties: false
      properties:
        finding: {$ref: '#/components/schemas/Finding'}
        progress: {$ref: '#/components/schemas/Reconciled'}
        result: {$ref: '#/components/schemas/Reconciled'}
        error: {$ref: '#/components/schemas/Problem'}
    Finding:
      type: object
      description: A delivered message that is not in its queue once, or a message without a transaction.
      additionalProperties: false
      required: [verdict, id, message_id, topic, queue, copies, delivered_at]
      properties:
        verdict:
          type: string
          description: |
            `missing`: the queue lacks the message, and a repair can send it. `without_body`: the queue lacks it, and its body is no longer kept.
            `resent`: the queue lacked it, and it is pending again. `doubled`: more than one message has its id.
            `without_row`: the queue has the message, and the database has lost its transaction.
          enum: [missing, without_body, resent, doubled, without_row]
        id:
          type: string
          description: The id as `GET /v1/transactions/{id}` takes it from this key.
        message_id:
          type: [string, 'null']
        topic: {type: string}
        queue: {$ref: '#/components/schemas/Queue'}
        copies:
          type: integer
          minimum: 0
          description: How often the queue has the message.
        delivered_at:
          type: [string, 'null']
          format: date-time
          description: When the message was delivered before.
    Reconciled:
      type: object
      description: The counts of a reconciliation, so far or in the end.
      additionalProperties: false
      required: [whole, since, until, reached, compared, pending, missing, without_body, resent, unsent, doubled, expired, unchecked, unreadable, groups]
      properties:
        whole:
          type: boolean
          description: Each compared message is in its queue once now or has expired, each queue was readable, and no message lacks its row.
        since:
          type: [string, 'null']
          format: date-time
          description: The begin of the span.
        until:
          type: [string, 'null']
          format: date-time
          description: The end of the span.
        reached:
          type: [string, 'null']
          format: date-time
          description: All deliveries before this time are compared.
        compared:
          type: integer
          format: int64
          minimum: 0
          description: Delivered messages.
        pending:
          type: integer
          format: int64
          minimum: 0
          description: Committed messages that wait for their delivery. They are not compared.
        missing:
          type: integer
          format: int64
          minimum: 0
          description: Messages that their queue lacked, including `without_body` and `resent`.
        without_body:
          type: integer
          format: int64
          minimum: 0
          description: Missing messages that cannot be sent again.
        without_row:
          type: integer
          format: int64
          minimum: 0
          description: Visible messages whose transactions the database has lost. Rows that the retention has deleted do not count. Absent if there are none.
        resent:
          type: integer
          format: int64
          minimum: 0
          description: Missing messages that the repair has made pending again.
        unsent:
          type: integer
          format: int64
          minimum: 0
          description: Of `resent`, those that are not visible yet.
        doubled:
          type: integer
          format: int64
          minimum: 0
          description: Messages that are in their queue more than once.
        expired:
          type: integer
          format: int64
          minimum: 0
          description: Messages that the broker has deleted because of their age. They are not lost.
        unchecked:
          type: integer
          format: int64
          minimum: 0
          description: Messages whose queue cannot be read.
        unreadable:
          type: array
          description: Why messages are `unchecked`, for people.
          items: {type: string}
        groups:
          type: array
          items: {$ref: '#/components/schemas/GroupAhead'}
    GroupAhead:
      type: object
      description: |
        A consumer group that may have been beyond the place where a queue was cut. The broker gives the offsets after the cut out again, so the group
        can skip new messages. `group` is empty if the broker does not list its groups, and `offset` equals `cut` if it is not known.
      additionalProperties: false
      required: [group, topic, queue, offset, cut]
      properties:
        group: {type: string}
        topic: {type: string}
        queue: {$ref: '#/components/schemas/Queue'}
        offset: {type: integer, format: int64}
        cut: {type: integer, format: int64}
        reason:
          type: string
          description: Why the service has not moved the group, for people.
        command:
          type: string
          description: The shell command that moves the group back.
    Losses:
      type: object
      additionalProperties: false
      required: [items]
      properties:
        items:
          type: array
          items: {$ref: '#/components/schemas/Loss'}
    Loss:
      type: object
      additionalProperties: false
      required: [broker, state, noticed_at, from, until, missing, without_body, empty_store, groups]
      properties:
        broker: {type: string}
        state:
          type: string
          description: |
            `repairing`: the missing messages are pending again. `repaired`: all that had a body are visible again. `waiting`: the loss is longer than
            ten minutes, or the store is empty, so an operator has to decide. `handled`: an operator has asked for a repair since.
            If a loss is `repairing` or `waiting` for another reason, it has a `cause`.
          enum: [repairing, repaired, waiting, handled]
        cause:
          type: string
          description: |
            `groups_ahead`, with `waiting`: the messages are visible again, but an operator has to move the `groups`.
            `unchecked`, with `repairing`: the service retries `unreadable` queues. More values may follow.
        noticed_at: {type: string, format: date-time}
        from:
          type: [string, 'null']
          format: date-time
          description: When the first missing message was delivered.
        until:
          type: [string, 'null']
          format: date-time
          description: When the last one was.
        missing:
          type: integer
          format: int64
          minimum: 0
          description: |
            For a loss that is left to an operator, the service stops counting early, so more and older messages may be missing.
            Behind a RocketMQ proxy, it counts all messages that may be lost, and the broker may still have most of them.
        without_body:
          type: integer
          format: int64
          minimum: 0
          description: Missing messages that cannot be sent again.
        empty_store:
          type: boolean
          description: The broker has no message from before the loss.
        unreadable:
          type: array
          description: The queues that are not compared yet, and why, for people.
          items: {type: string}
        rewound:
          type: array
          description: The groups that the service has moved back to the cut.
          items: {$ref: '#/components/schemas/GroupAhead'}
        groups:
          type: array
          description: The groups that an operator has to move.
          items: {$ref: '#/components/schemas/GroupAhead'}
    BrokerRetirementRequest:
      type: object
      additionalProperties: false
      required: [dry_run, reason]
      properties:
        dry_run:
          type: boolean
          description: Only say what would be done. It has no default, so that nobody takes the one for the other.
        reason:
          type: string
          minLength: 1
          maxLength: 500
          description: For the audit record.
    BrokerRetirement:
      type: object
      additionalProperties: false
      required: [broker, dry_run, messages, maybe_visible, prepared, topics]
      properties:
        broker: {type: string}
        dry_run: {type: boolean}
        messages:
          type: integer
          minimum: 0
          description: Committed messages that wait for the broker. They go to other queues.
        maybe_visible:
          type: integer
          minimum: 0
          description: |
            Of these, the ones that the broker may have made visible, because it did not answer. So there can be as many copies.
            `txsvc_duplicates_suspected_total` counts them when they are sent again.
        prepared:
          type: integer
          minimum: 0
          description: Transactions of external kinds that are not decided yet. Their messages go to other queues, too, once they are committed.
        topics:
          type: array
          description: Topics whose accepted list of queues had some of this broker, with the new list. It is empty where the topic has no other queue.
          items:
            type: object
            additionalProperties: false
            required: [topic, version, queues]
            properties:
              topic: {type: string}
              version: {type: integer}
              queues:
                type: array
                items: {$ref: '#/components/schemas/Queue'}
    HalfMessages:
      type: object
      additionalProperties: false
      required: [items, brokers]
      properties:
        items:
          type: array
          items: {$ref: '#/components/schemas/HalfMessage'}
        brokers:
          type: array
          description: How the look at each broker went.
          items:
            type: object
            additionalProperties: false
            required: [broker, complete, detail]
            properties:
              broker: {type: string}
              complete:
                type: boolean
                description: Whether everything was read that the broker holds.
              detail:
                type: [string, 'null']
                description: Why not everything was read; null where there is too much for one look.
    HalfMessage:
      type: object
      additionalProperties: false
      required: [id, message_id, kind, topic, shard_key, queue, stored_at, checks, given_up, state, delivery, answer]
      properties:
        id:
          type: [string, 'null']
          description: Of the transaction, as the key names it in paths; null when the message is not of this service.
        message_id:
          type: string
          description: RocketMQ's UNIQ_KEY.
        kind: {type: [string, 'null']}
        topic: {type: string}
        shard_key: {type: [string, 'null']}
        queue: {$ref: '#/components/schemas/Queue'}
        stored_at:
          type: string
          format: date-time
          description: When the half message was sent.
        checks:
          type: integer
          minimum: 0
          description: How often the broker has asked about it.
        given_up:
          type: boolean
          description: The broker has asked as often as it does (transactionCheckMax), and asks no more. The service still commits the message.
        state:
          type: [string, 'null']
          description: Of the transaction; null when the database has none with this id.
        delivery:
          type: [string, 'null']
          description: Of the transaction.
        answer:
          type: [object, 'null']
          description: What the service said to the latest check-back that it has noted.
          additionalProperties: false
          required: [said, at]
          properties:
            said:
              type: string
              description: commit, rollback, prepared or unknown.
            at:
              type: string
              format: date-time
    AuditRecords:
      type: object
      additionalProperties: false
      required: [items, next_cursor]
      properties:
        items:
          type: array
          items: {$ref: '#/components/schemas/AuditRecord'}
        next_cursor:
          type: [string, 'null']
          description: For the next page; null at the end.
    AuditRecord:
      type: object
      additionalProperties: false
      required: [id, at, request_id, principal, tenant, remote, action, target, filter, reason, outcome, status]
      properties:
        id: {type: string}
        at:
          type: string
          format: date-time
        request_id:
          type: string
          description: As in the header `X-Request-Id` of the answer, and in the log.
        principal:
          type: [string, 'null']
          description: The name of the key, or the subject of the token or certificate; null where no keys are needed.
        tenant:
          type: [string, 'null']
          description: Of the principal.
        remote:
          type: string
          description: IP address of the client, or of the proxy before the service.
        action:
          type: string
          description: Method and path of the operation, or the command if it ran without the API; `principal` and `remote` are its user and host then.
        target:
          type: [string, 'null']
          description: The id in the path.
        filter:
          description: What the request was about, where that is not one id.
          type: [object, 'null']
        reason:
          type: [string, 'null']
          description: The header `X-Audit-Reason`, or the reason in the body where the operation has one.
        outcome:
          type: string
          description: |
            `done`; `refused`: by a rule, nothing was changed; `failed`: the service or a server that it needs could not do it. `begun`: the end was not
            recorded, so that it may have been done.
          enum: [begun, done, refused, failed]
        status:
          type: [integer, 'null']
          description: The status of the answer; null where the end was not recorded, and for a command.
    Queue:
      type: object
      description: The queue in which a message appears.
      additionalProperties: false
      required: [broker, id]
      properties:
        broker:
          type: string
          description: The broker's name.
        id:
          type: integer
          minimum: 0
          description: The queue's id on that broker.
    Route:
      type: object
      description: Why a message goes to its queue.
      additionalProperties: false
      required: [selector, lane, reason]
      properties:
        selector:
          type: string
          description: The selector's type.
        lane:
          type: [string, 'null']
          description: The named set of queues that it was picked from; null without lanes.
        reason:
          type: string
          description: For people.
    TransactionError:
      type: object
      description: Why the transaction was rolled back, why its message is not visible yet, or why it is not decided.
      additionalProperties: false
      required: [code, message, rejection]
      properties:
        code:
          type: string
          description: |
            `rejected`: the local transaction refused, and the same id gets the same answer. `abandoned`: the request ended
            before it committed, nothing was changed, and the id may be used again. While `delivery` is `pending`: `delayed`: the
            service tries again until the message is delivered. `undeliverable`: the broker refuses this message for good, and it
            is parked until an operator asks for it (`/redeliver`). While `state` is `prepared`: `undecided`, what came of the last
            question to the participant. `result_too_large`: the transaction is
            committed, and its stored result is too large for an answer.
          enum: [rejected, abandoned, delayed, undeliverable, undecided, result_too_large]
        message:
          type: string
        rejection:
          oneOf: [{$ref: '#/components/schemas/Rejection'}, {type: 'null'}]
        blocked_by:
          type: string
          description: |
            With `delayed`: the id of the earliest pending message of the same topic and shard key, which has to be delivered first. The
            same key can use it in `GET /v1/transactions/{id}`. It is absent if there is no such message, or if the key may not see it.
    Rejection:
      type: object
      description: Which rule refused the transaction. It holds no value of the payload.
      additionalProperties: false
      required: [sqlstate, constraint]
      properties:
        sqlstate:
          type: [string, 'null']
          description: PostgreSQL's error code; null when a check or Go code refused.
        constraint:
          type: [string, 'null']
          description: The constraint that was not met.
        reason:
          type: string
          description: The name that the kind's check or handler gave to this refusal, such as `out_of_stock`. Absent if it gave none.

    DecisionRequest:
      type: object
      description: What comes with a decision. All of it may be left out, and so may the body.
      additionalProperties: false
      properties:
        result:
          description: What the local transaction returned; at most the kind's `result_limit` bytes.
        payload:
          description: |
            Of a commit, for kinds with `delivery: outbox` only: the body of the message, in place of the payload that it was prepared with. It has
            to meet the kind's schema. Null means none.
        reason:
          type: string
          description: |
            Why an operator decides, and not the participant. It needs a key with the scope `operate`, and stands in the audit record. The header
            `X-Audit-Reason` does the same.
          minLength: 1
          maxLength: 500
    Decision:
      type: object
      additionalProperties: false
      required: [id, decision]
      properties:
        id:
          $ref: '#/components/schemas/ID'
        decision:
          type: string
          enum: [commit, rollback]
        result:
          description: What the local transaction returned; at most the kind's `result_limit` bytes.
    DecisionOutcomes:
      type: object
      additionalProperties: false
      required: [items]
      properties:
        items:
          type: array
          items:
            $ref: '#/components/schemas/DecisionOutcome'
    DecisionOutcome:
      type: object
      description: What came of one decision. Either `transaction` or `problem` is null.
      additionalProperties: false
      required: [id, transaction, problem]
      properties:
        id:
          $ref: '#/components/schemas/ID'
        transaction:
          oneOf: [{$ref: '#/components/schemas/Transaction'}, {type: 'null'}]
        problem:
          oneOf: [{$ref: '#/components/schemas/Problem'}, {type: 'null'}]

    Activity:
      type: object
      additionalProperties: false
      required: [at, step_seconds, backlog, total, steps]
      properties:
        at: {type: string, format: date-time}
        step_seconds: {type: integer, minimum: 60}
        backlog:
          description: Null until the replica has counted the waiting messages once.
          oneOf: [{$ref: '#/components/schemas/Backlog'}, {type: 'null'}]
        total: {$ref: '#/components/schemas/Period'}
        steps:
          type: array
          description: Oldest first. The last step is not over yet.
          items: {$ref: '#/components/schemas/Period'}
    Backlog:
      type: object
      description: The latest count of the committed messages that are not known to be visible. It is usually at most five seconds old.
      additionalProperties: false
      required: [at, waiting, parked, oldest_seconds]
      properties:
        at: {type: string, format: date-time}
        waiting:
          type: integer
          format: int64
          minimum: 0
          description: All of these messages. A large backlog of published messages is estimated.
        parked:
          type: integer
          format: int64
          minimum: 0
          description: Of `waiting`, the messages that wait for an operator.
        oldest_seconds: {type: number, minimum: 0}
    Period:
      type: object
      additionalProperties: false
      required: [from, committed, refused, failed, sent, visible, median_seconds, p99_seconds, waiting, oldest_seconds]
      properties:
        from: {type: string, format: date-time}
        committed:
          type: integer
          format: int64
          minimum: 0
          description: Committed transactions. A message of `txsvc.publish` counts when the service picks it up. Replays do not count.
        refused:
          type: object
          description: |
            Requests that begin or decide a transaction, or send messages, and got a status of 4xx, by the `code` of the problem. `rolled_back`
            counts prepared transactions that were rolled back, and `rejected_for_now` rejections that are not `final`.
          additionalProperties: {type: integer, format: int64}
        failed:
          type: object
          description: Such requests that got a status of 5xx, by `code`. `unknown` counts answers with that `state`.
          additionalProperties: {type: integer, format: int64}
        sent:
          type: integer
          format: int64
          minimum: 0
          description: Messages that `POST /v1/messages` has sent or accepted.
        visible:
          type: integer
          format: int64
          minimum: 0
          description: Committed messages that became visible.
        median_seconds:
          type: [number, 'null']
          description: The time from commit to visible, estimated from a histogram. For a published message, it begins at the call of `txsvc.publish`.
        p99_seconds:
          type: [number, 'null']
        waiting:
          type: integer
          format: int64
          minimum: 0
          description: The most messages that waited at once.
        oldest_seconds:
          type: number
          minimum: 0
          description: The highest age of a waiting message.
    Kinds:
      type: object
      additionalProperties: false
      required: [items]
      properties:
        items:
          type: array
          items:
            $ref: '#/components/schemas/Kind'
    Kind:
      type: object
      additionalProperties: false
      required: [name, path, topic, tag, selector, local, has_schema, schema, ordered, delivery, fallback, body, batch, fixed_tag, messages, immunity_ms, timeout_ms, result_limit, idempotency_window_ms]
      properties:
        name:
          type: string
        path:
          type: [string, 'null']
          description: The endpoint of its own.
        topic:
          type: string
        tag:
          type: [string, 'null']
          description: The tag of messages whose request gives none.
        selector:
          type: string
          description: The type of its selector, for example `hash`.
        local:
          type: string
          description: What its local transaction is.
          enum: [handler, sql, external]
        has_schema:
          type: boolean
          description: Whether payloads are checked against a JSON Schema.
        schema:
          description: That JSON Schema (draft 2020-12 unless it says otherwise), in one document; null without one.
        ordered:
          type: boolean
          description: Whether messages of one shard key become visible in the order in which their transactions committed.
        delivery:
          type: string
          description: Whether a half message is sent before the transaction, or the message after it.
          enum: [half, outbox]
        fallback:
          type: string
          description: What is done when no half message can be sent.
          enum: [reject, outbox]
        body:
          type: string
          description: What the message's body is.
          enum: [payload, result]
        batch:
          type: boolean
          description: Whether its local transactions may share a round trip to the database with those of other requests.
        id_in_keys:
          type: boolean
          description: Only where it is false. The messages of the kind then have only the keys of their requests.
        fixed_tag:
          type: boolean
          description: Whether a request that gives a tag other than the kind's is refused (400).
        messages:
          type: array
          description: How its transactions make further messages.
          items:
            $ref: '#/components/schemas/MessageRule'
        immunity_ms:
          type: [integer, 'null']
          format: int64
          description: Milliseconds before the broker's first check-back; null leaves it to the broker.
        timeout_ms:
          type: integer
          format: int64
          description: Bound of the local transaction, in milliseconds.
        result_limit:
          type: integer
          description: How many bytes its result may have. A larger one is refused (422 `rejected`, not final), and nothing is committed.
        idempotency_window_ms:
          type: [integer, 'null']
          format: int64
          description: |
            How long the same id gets the same answer at least, in milliseconds from when the transaction was decided; null: for ever. After that, a
            request with this id may run as a new transaction.
    MessageRule:
      type: object
      description: |
        Makes a message, or one for each element of an array. A value that begins with `/` is a JSON Pointer into `{payload, result, item, shard_key}`; any
        other is the text itself.
      additionalProperties: false
      required: [topic, shard_key, body]
      properties:
        topic:
          type: string
        each:
          type: string
          description: The pointer to the array whose elements are the items.
        shard_key:
          type: string
        tag:
          type: string
        keys:
          type: array
          items:
            type: string
        properties:
          type: object
          additionalProperties:
            type: string
        body:
          type: string
        id:
          type: array
          description: The values that are joined to the message's id. Without them, the id is generated.
          items:
            type: string
        delay_ms:
          type: integer
          format: int64
          description: The message is scheduled for this many milliseconds after its transaction.
        deliver_at:
          type: string
          description: The pointer to the time for which the message is scheduled.

    RouteQuery:
      type: object
      description: What a selector may look at. Exactly one of `kind` and `topic` is given.
      additionalProperties: false
      required: [shard_key]
      properties:
        kind:
          type: string
          description: A kind's name, see `GET /v1/kinds`. At most 255 bytes.
          minLength: 1
          maxLength: 255
        topic:
          type: string
          description: A topic of the configuration. At most 255 bytes.
          minLength: 1
          maxLength: 255
        shard_key:
          $ref: '#/components/schemas/ShardKey'
        selector_arg:
          $ref: '#/components/schemas/SelectorArg'
        payload:
          description: As it would be sent, for selectors that look at a field of it. It is not checked against a schema.
        headers:
          type: object
          description: Headers of the request that would send it, for selectors that look at one.
          additionalProperties:
            type: string
      allOf:
        - oneOf:
            - required: [kind]
            - required: [topic]
    RoutePreview:
      type: object
      additionalProperties: false
      required: [topic, queue, lane, selector, reason, queues]
      properties:
        topic:
          type: string
        queue:
          description: Null in a `NORMAL` topic behind a RocketMQ proxy, which picks the queue itself.
          oneOf: [{$ref: '#/components/schemas/Queue'}, {type: 'null'}]
        lane:
          type: [string, 'null']
          description: The named set of queues that it was picked from; null without lanes.
        selector:
          type: string
          description: The selector's type.
        reason:
          type: string
          description: For people.
        queues:
          type: integer
          minimum: 1
          description: How many queues there are to choose from, lanes aside.
    Topics:
      type: object
      additionalProperties: false
      required: [items]
      properties:
        items:
          type: array
          items: {$ref: '#/components/schemas/Topic'}
    Topic:
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: {type: string}
    TopicQueues:
      type: object
      additionalProperties: false
      required: [topic, selector, on_change, kinds, queues, changed_at, accepted]
      properties:
        topic:
          type: string
        selector:
          type: string
          description: The type of the topic's own selector, for messages that belong to no kind.
        on_change:
          $ref: '#/components/schemas/OnChange'
        kinds:
          type: array
          description: The kinds that use the topic, by name.
          items:
            $ref: '#/components/schemas/TopicKind'
        queues:
          type: array
          description: Sorted by broker, then id, as every instance sorts them.
          items:
            $ref: '#/components/schemas/TopicQueue'
        changed_at:
          type: [string, 'null']
          format: date-time
          description: When this instance last saw the usable queues change; null when they have not since its start.
        accepted:
          oneOf: [{$ref: '#/components/schemas/AcceptedQueues'}, {type: 'null'}]
    TopicUsage:
      type: object
      additionalProperties: false
      required: [topic, sample, queues, groups, complete, detail]
      properties:
        topic:
          type: string
        sample: {$ref: '#/components/schemas/TopicSample'}
        queues:
          type: array
          items: {$ref: '#/components/schemas/QueueShare'}
        groups:
          type: array
          items: {$ref: '#/components/schemas/GroupLag'}
          description: Sorted by name.
        complete:
          type: boolean
        detail:
          type: [string, 'null']
          description: Why the answer is not complete.
    TopicSample:
      type: object
      description: The recent messages from which the shares are counted.
      additionalProperties: false
      required: [messages, keys, since]
      properties:
        messages:
          type: integer
        keys:
          type: integer
          description: The sum of the keys of all queues. A shard key that went to several queues counts in each.
        since:
          type: [string, 'null']
          format: date-time
          description: When the oldest of these messages was created; null if there is none.
    QueueShare:
      type: object
      additionalProperties: false
      required: [broker, id, messages, keys, key_share]
      properties:
        broker:
          type: string
        id:
          type: integer
        messages:
          type: integer
        keys:
          type: integer
          description: Distinct shard keys.
        key_share:
          type: number
          description: Its part of the keys of the sample, from 0 to 1.
    GroupLag:
      type: object
      additionalProperties: false
      required: [group, lag, queues, detail]
      properties:
        group:
          type: string
        lag:
          type: [integer, 'null']
          format: int64
          description: The sum of the lags in `queues`; null if no offset is known.
        queues:
          type: array
          items: {$ref: '#/components/schemas/QueueLag'}
          description: The queues in which the offset of the group is known.
        detail:
          type: [string, 'null']
          description: Why an offset is not known.
    QueueLag:
      type: object
      additionalProperties: false
      required: [broker, id, offset, lag]
      properties:
        broker:
          type: string
        id:
          type: integer
        offset:
          type: integer
          format: int64
        lag:
          type: integer
          format: int64
          description: The number of messages from the offset to the end of the queue.
    Consumers:
      type: object
      additionalProperties: false
      required: [topic, queue, offset, groups, complete, detail]
      properties:
        topic:
          type: [string, 'null']
        queue:
          oneOf: [{$ref: '#/components/schemas/Queue'}, {type: 'null'}]
        offset:
          type: [integer, 'null']
          format: int64
          description: The offset of the message in its queue; null if it is not known.
        groups:
          type: array
          items: {$ref: '#/components/schemas/ConsumerGroup'}
          description: Sorted by name.
        complete:
          type: boolean
        detail:
          type: [string, 'null']
          description: Why the answer is not complete.
    ConsumerGroup:
      type: object
      additionalProperties: false
      required: [group, offset, passed, gave_up, detail]
      properties:
        group:
          type: string
        offset:
          type: [integer, 'null']
          format: int64
          description: The offset of the next message that the group will read.
        passed:
          type: [boolean, 'null']
          description: |
            Whether the group's offset is beyond the message; null if that is not known. Consumers store their offsets some seconds late, and
            broadcasting consumers store none at the broker. A group also passes messages that it filters out or will retry later.
        gave_up:
          type: [boolean, 'null']
          description: |
            Whether the message is among the group's dead letters, where it stays after a replay. Null if that is not known, because a server
            does not answer, or the service may not read the group's dead-letter topic.
        detail:
          type: [string, 'null']
          description: Why `passed` is null.
    DeadLetters:
      type: object
      additionalProperties: false
      required: [groups, complete, detail]
      properties:
        groups:
          type: array
          items: {$ref: '#/components/schemas/GroupDeadLetters'}
          description: Sorted by name.
        complete:
          type: boolean
        detail:
          type: [string, 'null']
          description: Why the answer is not complete.
    GroupDeadLetters:
      type: object
      additionalProperties: false
      required: [group, topics, count, newest_at, open, newest_open_at]
      properties:
        group:
          type: string
        topics:
          type: array
          items: {type: string}
          description: The topics of these dead letters.
        count:
          type: integer
          format: int64
          description: The group's dead letters, including those that were replayed.
        newest_at:
          type: string
          format: date-time
        open:
          type: integer
          format: int64
          description: Those that were not replayed.
        newest_open_at:
          type: [string, 'null']
          format: date-time
    GroupName:
      type: string
      description: The name of a consumer group.
      pattern: ^[A-Za-z0-9_%|-]{1,255}$
    DeadLetterPage:
      type: object
      additionalProperties: false
      required: [items, next_cursor, complete, detail]
      properties:
        items:
          type: array
          maxItems: 200
          items: {$ref: '#/components/schemas/DeadLetter'}
        next_cursor:
          type: [string, 'null']
          description: Null on the last page.
        complete:
          type: boolean
        detail:
          type: [string, 'null']
          description: Why dead letters may be missing.
    DeadLetter:
      type: object
      description: A message that a consumer group has given up. If it fails again after a replay, it becomes another dead letter.
      additionalProperties: false
      required: [group, topic, message_id, transaction, kind, keys, tag, tries, dead_at, replayed_at, broker, offset]
      properties:
        group:
          type: string
        topic:
          type: string
          description: To which the message was published.
        message_id:
          type: string
        transaction:
          type: [string, 'null']
          description: The id of its transaction, or of the further message. A key without a tenant gets a tenant's id as `tenant/id`.
        kind:
          type: [string, 'null']
        keys:
          type: array
          items: {type: string}
        tag:
          type: [string, 'null']
        tries:
          type: integer
          description: How often the group has tried. Orderly consumers of Go and gRPC do not tell the broker, so their dead letters show 1.
        dead_at:
          type: string
          format: date-time
          description: When the group gave it up, by the broker's clock.
        replayed_at:
          type: [string, 'null']
          format: date-time
          description: Null while it is open.
        broker:
          type: string
        offset:
          type: integer
          format: int64
          description: In the group's dead-letter topic at that broker.
        payload:
          description: The body, if the request has asked for it. Null if it is not JSON, or if the broker has just deleted it.
        payload_base64:
          type: string
          description: A body that is not JSON, in Base64.
    ReplayRequest:
      type: object
      description: The fields `topic` to `until` narrow the replay, as they narrow the list.
      additionalProperties: false
      required: [group, reason, dry_run]
      properties:
        group: {$ref: '#/components/schemas/GroupName'}
        reason:
          type: string
          minLength: 1
          maxLength: 500
          description: For the audit record.
        dry_run:
          type: boolean
          description: Only count, and change nothing.
        topic: {$ref: '#/components/schemas/FilterText'}
        transaction: {$ref: '#/components/schemas/FilterText'}
        message_id: {$ref: '#/components/schemas/FilterText'}
        since:
          type: string
          format: date-time
        until:
          type: string
          format: date-time
          description: Must not be before `since`.
        again:
          type: boolean
          description: Also replay those that were replayed before.
    ReplayLine:
      type: object
      description: One line of the answer of `POST /v1/dead-letters/replays`. It has one of these fields.
      additionalProperties: false
      properties:
        progress: {$ref: '#/components/schemas/Replayed'}
        result: {$ref: '#/components/schemas/Replayed'}
        error: {$ref: '#/components/schemas/Problem'}
    Replayed:
      type: object
      additionalProperties: false
      required: [dry_run, selected, replayed, failed, repeats, complete, detail]
      properties:
        dry_run:
          type: boolean
        selected:
          type: integer
          format: int64
          description: The dead letters that matched when the replay began. A concurrent replay can take some of them.
        replayed:
          type: integer
          format: int64
          description: Those that the group will get. In a dry run, those that it would get.
        failed:
          type: integer
          format: int64
          description: Those that stay open.
        repeats:
          type: integer
          format: int64
          description: Other messages that an ordered group behind a proxy reads again.
        complete:
          type: boolean
          description: False if some have failed, or if the service cannot see all dead letters.
        detail:
          type: [string, 'null']
          description: Why it is not complete.
    ConsumerGroups:
      type: object
      additionalProperties: false
      required: [groups, complete, detail]
      properties:
        groups:
          type: array
          items: {$ref: '#/components/schemas/ConsumerGroupState'}
          description: Sorted by name.
        complete:
          type: boolean
        detail:
          type: [string, 'null']
          description: Why the answer is not complete.
    ConsumerGroupState:
      type: object
      additionalProperties: false
      required: [group, state, topics, consumers, lag, oldest_seconds, stall, detail]
      properties:
        group:
          type: string
        state:
          type: string
          enum: [ok, stuck, abandoned, broadcasting, unknown]
          description: |
            `stuck`: a stall has lasted for more than two minutes. `abandoned`: the group has no consumers, and has left its messages unread
            for more than a day. `broadcasting`: only the group's consumers know their offsets. `unknown`: see `detail`.
        topics:
          type: array
          items: {type: string}
          description: The service's topics that the group reads.
        consumers:
          type: integer
          description: The consumers that are connected to a broker. A proxy can hide its consumers.
        lag:
          type: [integer, 'null']
          format: int64
          description: The messages that the group has not consumed, including retries that are due. Null if no broker shows the offsets.
        oldest_seconds:
          type: [number, 'null']
          description: The age of the oldest of these messages.
        stall:
          oneOf:
            - $ref: '#/components/schemas/ConsumerStall'
            - type: 'null'
        detail:
          type: [string, 'null']
          description: Why a broker does not show the group. The numbers may then be old or too low.
    ConsumerStall:
      type: object
      description: The queue in which a group's offset has stood still for the longest time while a message waited there.
      additionalProperties: false
      required: [seconds, topic, queue, offset]
      properties:
        seconds:
          type: number
        topic:
          type: string
          description: One of the service's topics, or a retry topic of the group.
        queue:
          $ref: '#/components/schemas/Queue'
        offset:
          type: integer
          format: int64
          description: The offset of the message that waits.
    AcceptedQueues:
      type: object
      description: The accepted list, when a selector of the topic has `refuse`.
      additionalProperties: false
      required: [version, at, pause_ms]
      properties:
        version:
          type: integer
          format: int64
          description: Counts the acceptances, from 1. Instances that show the same version use the same list.
        at:
          type: [string, 'null']
          format: date-time
        pause_ms:
          type: integer
          format: int64
          description: |
            Milliseconds until the list is in use. Until then `accepted` of the queues shows the list before, and keys that the two
            lists send to different queues are refused.
    TopicKind:
      type: object
      additionalProperties: false
      required: [kind, selector, on_change]
      properties:
        kind:
          type: string
        selector:
          type: string
        on_change:
          $ref: '#/components/schemas/OnChange'
    TopicQueue:
      type: object
      additionalProperties: false
      required: [broker, id, writable, readable, accepted, answers]
      properties:
        broker:
          type: string
        id:
          type: integer
          minimum: 0
        writable:
          type: boolean
          description: The broker takes messages for it.
        readable:
          type: boolean
          description: |
            Consumers read it. `remap` chooses from the queues that are writable and readable. A queue that is being removed may
            be readable only.
        accepted:
          type: [boolean, 'null']
          description: It is in the accepted list. `refuse` chooses from these. Null where there is no such list.
        answers:
          type: boolean
          description: Its broker has answered this replica lately. Name servers still list a frozen broker for minutes, so its queues stay `writable`.
    OnChange:
      type: string
      description: |
        What happens to keys when the topic's queues change. `remap`: they are spread over the queues that exist now. `refuse`: they
        stay with their queue, and are refused while it cannot be used.
      enum: [remap, refuse]

    Health:
      type: object
      additionalProperties: false
      required: [status]
      properties:
        status:
          type: string
          enum: [ok]
    Stopping:
      type: object
      additionalProperties: false
      required: [status]
      properties:
        status:
          type: string
          enum: [stopping]
    Readiness:
      type: object
      additionalProperties: false
      required: [status, checks]
      properties:
        status:
          type: string
          description: |
            `degraded`: some requests are refused, for example those of the keys of a broker that is away; the others are served.
          enum: [ready, degraded, not_ready]
        checks:
          type: array
          description: One for each dependency.
          items:
            $ref: '#/components/schemas/ReadinessCheck'
    ReadinessCheck:
      type: object
      additionalProperties: false
      required: [name, ok, detail]
      properties:
        name:
          type: string
        ok:
          type: boolean
        detail:
          type: string
          description: Why the dependency does not work, or more about it. May be empty.

    Problem:
      type: object
      description: A problem document (RFC 9457).
      additionalProperties: false
      required: [type, title, status, detail, code, request_id]
      properties:
        type:
          type: string
          format: uri
          description: '`urn:txsvc:problem:` and the code.'
        title:
          type: string
          description: The code, for people. Always the same for a code.
        status:
          type: integer
          description: The status of the answer.
        detail:
          type: string
          description: What was wrong this time, for people.
        code:
          type: string
          description: Stable, for programs. Each answer lists its own.
          enum:
            - invalid_request
            - unauthenticated
            - forbidden
            - not_found
            - unknown_kind
            - method_not_allowed
            - conflict
            - payload_too_large
            - unsupported_media_type
            - rejected
            - idempotency_mismatch
            - overloaded
            - broker_unavailable
            - unconfirmed
            - database_unavailable
            - keys_unavailable
            - internal
        request_id:
          type: string
          description: As in the header `X-Request-Id`.
        errors:
          type: array
          description: With `invalid_request`, the mistakes and their places. With `rejected`, the fields whose values the SQL of the kind could not use, if they are known. At most 32 are listed.
          maxItems: 32
          items:
            $ref: '#/components/schemas/FieldError'
        rejection:
          oneOf: [{$ref: '#/components/schemas/Rejection'}, {type: 'null'}]
        final:
          type: boolean
          description: |
            With `rejected`. `true`: it is stored, and the same id gets the same answer. `false`: it is not stored, and the id may be
            tried again.
        state:
          type: string
          description: With `conflict`, how the transaction was decided before.
          enum: [committed, rolled_back]
        transaction_id:
          type: string
          description: With `rejected` that is final, `idempotency_mismatch` and `state`, the id of the transaction, also where the request named none.
        message_ids:
          type: array
          description: With `unconfirmed`, the ids of the messages that may be stored, to look for them with.
          items:
            type: string
    FieldError:
      type: object
      additionalProperties: false
      required: [pointer, message]
      properties:
        pointer:
          type: string
          description: |
            JSON Pointer (RFC 6901) into the body; empty for the body as a whole. `/id` also stands for the header
            `Idempotency-Key`, and the message then names it. An error about a header that routes the message has an empty
            pointer, and the message names it.
        message:
          type: string
    # The problems of each status, with the codes that it can have.
    InvalidRequestProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [400]}
            code: {type: string, enum: [invalid_request]}
    UnauthenticatedProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [401]}
            code: {type: string, enum: [unauthenticated]}
    ForbiddenProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [403]}
            code: {type: string, enum: [forbidden]}
    NotFoundProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [404]}
            code: {type: string, enum: [not_found]}
    UnknownKindProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [404]}
            code: {type: string, enum: [unknown_kind]}
    UnknownKindOrTopicProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [404]}
            code: {type: string, enum: [unknown_kind, not_found]}
    ConflictProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [409]}
            code: {type: string, enum: [conflict]}
    PayloadTooLargeProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [413]}
            code: {type: string, enum: [payload_too_large]}
    UnsupportedMediaTypeProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [415]}
            code: {type: string, enum: [unsupported_media_type]}
    RefusedProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [422]}
            code: {type: string, enum: [rejected, idempotency_mismatch]}
    OverloadedProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [429]}
            code: {type: string, enum: [overloaded]}
    InternalProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [500]}
            code: {type: string, enum: [internal]}
    KeysUnavailableProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [503]}
            code: {type: string, enum: [keys_unavailable]}
    UnroutableProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [503]}
            code: {type: string, enum: [broker_unavailable, database_unavailable, keys_unavailable]}
    UnavailableProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [503]}
            code: {type: string, enum: [overloaded, broker_unavailable, database_unavailable, keys_unavailable]}
    MessageUnavailableProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - properties:
            status: {type: integer, enum: [503]}
            code: {type: string, enum: [overloaded, broker_unavailable, keys_unavailable]}
    UnconfirmedProblem:
      allOf:
        - $ref: '#/components/schemas/Problem'
        - required: [message_ids]
          properties:
            status: {type: integer, enum: [504]}
            code: {type: string, enum: [unconfirmed]}

  responses:
    Committed:
      description: |
        The local transaction committed. `delivery` says whether the broker has confirmed already that the message is visible. A
        `pending` message becomes visible without further requests. A transaction of an external kind is `prepared`: its participant
        decides, with `commit` or `rollback`. A repeated request gets it as it is then.
      headers: &answerHeaders
        Location: {$ref: '#/components/headers/Location'}
        Idempotency-Replayed: {$ref: '#/components/headers/Replayed'}
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/json:
          schema:
            $ref: '#/components/schemas/Transaction'
          examples:
            delivered: {$ref: '#/components/examples/Delivered'}
            prepared: {$ref: '#/components/examples/Prepared'}
      links: &transactionLinks
        read:
          operationId: getTransaction
          description: The id of the answer can be asked for, from then on.
          parameters: {id: $response.body#/id}
        redeliver:
          operationId: redeliverTransaction
          description: Does nothing unless the message is parked.
          parameters: {id: $response.body#/id}
    Undecided:
      description: |
        The COMMIT was sent, and its outcome is not known yet. It is being found out: ask at `Location`, or repeat the same
        request with the same id.
      headers: *answerHeaders
      content:
        application/json:
          schema:
            $ref: '#/components/schemas/Transaction'
          examples:
            unknown: {$ref: '#/components/examples/Unknown'}
      links: *transactionLinks
    InvalidRequest:
      description: |
        `invalid_request`: malformed JSON, an unknown or missing field, a wrong type, a reserved property's name, a payload
        that does not meet the kind's schema, ids that differ, or a `selector_arg` that the selector cannot use.
      headers: &errorHeaders
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/InvalidRequestProblem'
          example:
            type: urn:txsvc:problem:invalid_request
            title: The request is not valid
            status: 400
            detail: '/shard_key: is required and must not be empty'
            code: invalid_request
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
            errors:
              - pointer: /shard_key
                message: is required and must not be empty
    Unauthenticated:
      description: '`unauthenticated`: the request has no key, or one that is not known, or has expired.'
      headers:
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
        WWW-Authenticate: {$ref: '#/components/headers/Challenge'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/UnauthenticatedProblem'
          example:
            type: urn:txsvc:problem:unauthenticated
            title: No valid key
            status: 401
            detail: the key has expired
            code: unauthenticated
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    KeysUnavailable:
      description: |
        `keys_unavailable`: the database or the service that has the keys did not answer since this instance was started. Other
        answers with this status can have the same code.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/KeysUnavailableProblem'
          example:
            type: urn:txsvc:problem:keys_unavailable
            title: Keys unavailable
            status: 503
            detail: this instance has not been able to read its keys since it started, so it cannot check any key
            code: keys_unavailable
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    NoTransaction:
      description: No transaction has this id.
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            allOf:
              - $ref: '#/components/schemas/Problem'
              - properties:
                  status: {type: integer, enum: [404]}
                  code: {type: string, enum: [not_found]}
          example:
            type: urn:txsvc:problem:not_found
            title: Not found
            status: 404
            detail: no transaction has this id
            code: not_found
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    NoTopic:
      description: The configuration has no such topic.
      headers:
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/NotFoundProblem'
          example:
            type: urn:txsvc:problem:not_found
            title: Not found
            status: 404
            detail: the configuration has no topic with this name
            code: not_found
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    NoBroker:
      description: Nothing is known of a broker of this name, or nobody has declared it gone.
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            allOf:
              - $ref: '#/components/schemas/Problem'
              - properties:
                  status: {type: integer, enum: [404]}
                  code: {type: string, enum: [not_found]}
          example:
            type: urn:txsvc:problem:not_found
            title: Not found
            status: 404
            detail: 'no broker of this name was declared gone for good'
            code: not_found
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    BrokerAnswers:
      description: The broker answers, so it is not gone.
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            allOf:
              - $ref: '#/components/schemas/Problem'
              - properties:
                  status: {type: integer, enum: [409]}
                  code: {type: string, enum: [conflict]}
          example:
            type: urn:txsvc:problem:conflict
            title: Conflict with another request
            status: 409
            detail: 'broker broker-b answers: its messages are delivered there'
            code: conflict
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    BehindProxy:
      description: "`conflict`: the service is behind a RocketMQ proxy, and cannot read the queues."
      headers:
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/ConflictProblem'
          example:
            type: urn:txsvc:problem:conflict
            title: Conflict with another request
            status: 409
            detail: 'the service is behind a proxy (TXSVC_PROXY), which does not let it read the queues: it cannot compare them with its rows'
            code: conflict
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    DecidedOtherwise:
      description: |
        `conflict`: the transaction was decided the other way before, and `state` says how; or, without `state`, it is not one about which
        participants decide.
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            allOf:
              - $ref: '#/components/schemas/Problem'
              - properties:
                  status: {type: integer, enum: [409]}
                  code: {type: string, enum: [conflict]}
          example:
            type: urn:txsvc:problem:conflict
            title: Conflict with another request
            status: 409
            detail: 'the transaction was decided the other way: rolled_back'
            code: conflict
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
            state: rolled_back
            transaction_id: order-2024-000021
    Forbidden:
      description: |
        `forbidden`: the key does not have the scope that the operation needs, or may not use the kind or the topic; `detail` says
        which. Or the header `Host` is not a name of the service, or the header `Origin` is that of another site. Both are
        checked where the service listens on loopback, and where names are configured.
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/ForbiddenProblem'
          example:
            type: urn:txsvc:problem:forbidden
            title: Forbidden
            status: 403
            detail: the header Origin names a different origin
            code: forbidden
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    UnknownKind:
      description: '`unknown_kind`: no kind has this name.'
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/UnknownKindProblem'
          example:
            type: urn:txsvc:problem:unknown_kind
            title: Unknown kind
            status: 404
            detail: no kind has the name "order.cancel"
            code: unknown_kind
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    Conflict:
      description: |
        `conflict`: another request with the same id was still running when this one's time was over, or its client hung up and
        this one had no time left to be tried by itself. Try again with the same id, after `Retry-After`.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/ConflictProblem'
          example:
            type: urn:txsvc:problem:conflict
            title: Conflict with another request
            status: 409
            detail: a request with the same id is still running
            code: conflict
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    PayloadTooLarge:
      description: |
        `payload_too_large`: the body has more than 5 MiB, or payload and properties more than the broker accepts (4 MiB).
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/PayloadTooLargeProblem'
          example:
            type: urn:txsvc:problem:payload_too_large
            title: Payload too large
            status: 413
            detail: the body is larger than 5242880 bytes
            code: payload_too_large
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    UnsupportedMediaType:
      description: |
        `unsupported_media_type`: the Content-Type is neither `application/json` nor one that ends in `+json`, its charset is
        not UTF-8, or the body has another Content-Encoding than `gzip`, or several.
      headers:
        Accept-Encoding: {$ref: '#/components/headers/AcceptEncoding'}
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/UnsupportedMediaTypeProblem'
          example:
            type: urn:txsvc:problem:unsupported_media_type
            title: Unsupported media type
            status: 415
            detail: the Content-Type must be application/json
            code: unsupported_media_type
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    Refused:
      description: |
        `rejected`: the local transaction is rolled back, and no message becomes visible. With `"final": true` the business
        refused (a named constraint, a `RAISE`, a check, a handler), and the same id gets the same answer. With `"final": false` the
        cause may pass: the row that a foreign key names is not there yet, or a value does not fit its column, its type, or (the
        result) its limit. The kind may say otherwise. `rejection` has the database's report, or the kind's `reason`.
        `idempotency_mismatch`: the id was used for a request with another content.
      headers:
        Idempotency-Replayed: {$ref: '#/components/headers/Replayed'}
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/RefusedProblem'
          examples:
            rejected:
              value:
                type: urn:txsvc:problem:rejected
                title: Rejected by the local transaction
                status: 422
                detail: the customer has an order with this reference
                code: rejected
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
                rejection:
                  sqlstate: '23505'
                  constraint: orders_customer_reference_key
                final: true
                transaction_id: order-4711
            check:
              summary: A check with a reason
              value:
                type: urn:txsvc:problem:rejected
                title: Rejected by the local transaction
                status: 422
                detail: the item is out of stock
                code: rejected
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
                rejection: {sqlstate: null, constraint: null, reason: out_of_stock}
                final: true
                transaction_id: order-4712
            misfit:
              summary: A value does not fit
              value:
                type: urn:txsvc:problem:rejected
                title: Rejected by the local transaction
                status: 422
                detail: 'a value does not fit its type or range: is out of range for type integer; nothing was changed'
                code: rejected
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
                rejection: {sqlstate: '22003', constraint: null}
                final: false
            idempotency_mismatch:
              value:
                type: urn:txsvc:problem:idempotency_mismatch
                title: Id used for another request
                status: 422
                detail: this id was used for a request with different content
                code: idempotency_mismatch
                request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    Internal:
      description: |
        `internal`: an unexpected error. The log has the cause under the same `request_id`. The transaction may have committed or
        not: read it, or repeat the request, with the same id.
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/InternalProblem'
          example:
            type: urn:txsvc:problem:internal
            title: Internal error
            status: 500
            detail: an internal error occurred; the log has the cause under this request_id
            code: internal
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    Unroutable:
      description: |
        `broker_unavailable`: the topic is missing, no name server lists it, or the key's queue cannot be written now and its
        selector has `on_change: refuse`. `database_unavailable`: the accepted queues are not known yet.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/UnroutableProblem'
          example:
            type: urn:txsvc:problem:broker_unavailable
            title: Broker unavailable
            status: 503
            detail: 'queue broker-b:3 of topic orders cannot be used now, and the selector keeps its keys (on_change: refuse)'
            code: broker_unavailable
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    TooManyOfOneKey:
      description: |
        `overloaded`: the key has more requests in flight, or has sent more, than its limits allow; or the kind is ordered, and too many requests of this
        shard key wait for each other. Nothing was changed; try again, with the same id, after `Retry-After`.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/OverloadedProblem'
          example:
            type: urn:txsvc:problem:overloaded
            title: Overloaded
            status: 429
            detail: too many transactions wait for earlier ones of this topic and shard key; nothing was changed
            code: overloaded
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    Unavailable:
      description: |
        Nothing was changed (of `redeliver`, repairs and decisions: see there); the same id may be tried again after `Retry-After`. `broker_unavailable`: no half message could be
        stored (`detail` has what the broker answered), the topic is missing, or the key's queue cannot be written and its selector keeps it. `database_unavailable`: PostgreSQL did not answer. `overloaded`: more transactions
        are in flight than this instance takes on, or earlier ones of the shard key, whose messages are in order, take longer than the kind's timeout.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/UnavailableProblem'
          example:
            type: urn:txsvc:problem:broker_unavailable
            title: Broker unavailable
            status: 503
            detail: >-
              no half message could be stored in queue broker-a:3: the broker answered FLUSH_SLAVE_TIMEOUT (no slave
              confirmed it in time); nothing was changed
            code: broker_unavailable
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC

    Sent:
      description: The broker has stored the messages. `status` says how safely, `advice` what to do where it is not `SEND_OK`.
      headers: *errorHeaders
      content:
        application/json:
          schema:
            $ref: '#/components/schemas/SentReceipt'
          examples:
            stored:
              value:
                status: SEND_OK
                advice: null
                mode: sync
                topic: orders
                shard_key: acme
                queue: {broker: broker-a, id: 3}
                route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
                message_ids: [7F0000010A2C18B4AAC27E5D1F3C0005]
    Accepted:
      description: The messages were taken on, and it is not known whether the broker stores them; see the modes.
      headers: *errorHeaders
      content:
        application/json:
          schema:
            $ref: '#/components/schemas/AcceptedReceipt'
          examples:
            async:
              value:
                status: ACCEPTED
                advice: >-
                  It waits in this process's memory and is sent in the background: it is lost if the process dies first.
                  Metrics and the log show the outcome.
                mode: async
                topic: orders
                shard_key: acme
                queue: {broker: broker-a, id: 3}
                route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
                message_ids: [7F0000010A2C18B4AAC27E5D1F3C0006]
    MessageUnavailable:
      description: |
        Nothing was sent; try again after `Retry-After`. `broker_unavailable`: the broker of the queue took nothing, or the
        topic is missing. `overloaded`: more messages are being sent, or wait to be sent, than this instance takes on.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        X-Request-Id: {$ref: '#/components/headers/RequestID'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
        X-Content-Type-Options: {$ref: '#/components/headers/ContentTypeOptions'}
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/MessageUnavailableProblem'
          example:
            type: urn:txsvc:problem:broker_unavailable
            title: Broker unavailable
            status: 503
            detail: >-
              the broker did not accept this for queue broker-a:3: the broker answered SYSTEM_ERROR (in-sync replicas not
              enough); nothing was sent
            code: broker_unavailable
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
    Unconfirmed:
      description: |
        `unconfirmed`: the broker was asked and did not answer in time, or failed, so that the messages may be stored, now or
        later, or may not. Sending them again may make second ones. `message_ids` are what they would be found by.
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/UnconfirmedProblem'
          example:
            type: urn:txsvc:problem:unconfirmed
            title: Not confirmed by the broker
            status: 504
            detail: >-
              it is not known whether this is stored in queue broker-a:3: the broker did not answer in time. It may be stored,
              now or later; sending it again may make a second one
            code: unconfirmed
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC
            message_ids: [7F0000010A2C18B4AAC27E5D1F3C0007]
    MessageInternal:
      description: |
        `internal`: something went wrong that nobody foresaw. The log has the cause under the same `request_id`. Whether the
        messages are stored is not said.
      headers: *errorHeaders
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/InternalProblem'
          example:
            type: urn:txsvc:problem:internal
            title: Internal error
            status: 500
            detail: an internal error occurred; the log has the cause under this request_id
            code: internal
            request_id: 4XZRUF5K2QYJ7D3MOTWPEA6NHC

  examples:
    Prepared:
      summary: Waits for its participant
      value:
        id: order-2024-000021
        tenant: null
        kind: invoice.issue
        state: prepared
        delivery: none
        shard_key: acme
        topic: invoices
        tag: issued
        queue: {broker: broker-a, id: 3}
        message_id: 7F0000010A2C18B4AAC27E5D1F3C0007
        route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
        result: null
        error: null
        created_at: '2024-05-17T09:30:04.104211Z'
        decided_at: null
        delivered_at: null
        expires_at: '2024-05-17T21:30:04.106530Z'
        replayed: false
    Undecided:
      summary: Waits for its participant, who was asked
      value:
        id: order-2024-000021
        tenant: null
        kind: invoice.issue
        state: prepared
        delivery: none
        shard_key: acme
        topic: invoices
        tag: issued
        queue: {broker: broker-a, id: 3}
        message_id: 7F0000010A2C18B4AAC27E5D1F3C0007
        route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
        result: null
        error: {code: undecided, message: the participant did not answer in time, rejection: null}
        created_at: '2024-05-17T09:30:04.104211Z'
        decided_at: null
        delivered_at: null
        expires_at: '2024-05-17T21:30:04.106530Z'
        replayed: false
    ExternalCommitted:
      summary: Committed by its participant
      value:
        id: order-2024-000021
        tenant: null
        kind: invoice.issue
        state: committed
        delivery: delivered
        shard_key: acme
        topic: invoices
        tag: issued
        queue: {broker: broker-a, id: 3}
        message_id: 7F0000010A2C18B4AAC27E5D1F3C0007
        route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
        result: {order_id: 4711}
        error: null
        created_at: '2024-05-17T09:30:04.104211Z'
        decided_at: '2024-05-17T09:30:04.906530Z'
        delivered_at: '2024-05-17T09:30:04.907402Z'
        expires_at: null
        replayed: false
    ExternalRolledBack:
      summary: Rolled back by its participant
      value:
        id: order-2024-000021
        tenant: null
        kind: invoice.issue
        state: rolled_back
        delivery: none
        shard_key: acme
        topic: invoices
        tag: issued
        queue: {broker: broker-a, id: 3}
        message_id: 7F0000010A2C18B4AAC27E5D1F3C0007
        route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
        result: null
        error: null
        created_at: '2024-05-17T09:30:04.104211Z'
        decided_at: '2024-05-17T09:30:04.906530Z'
        delivered_at: null
        expires_at: null
        replayed: false
    Delivered:
      summary: Committed, and the message is visible
      value:
        id: order-2024-000017
        tenant: null
        kind: order.create
        state: committed
        delivery: delivered
        shard_key: acme
        topic: orders
        tag: created
        queue: {broker: broker-a, id: 3}
        message_id: 7F0000010A2C18B4AAC27E5D1F3C0001
        route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
        result: {order_id: order-2024-000017, total_minor: 1250}
        error: null
        created_at: '2024-05-17T09:30:00.104211Z'
        decided_at: '2024-05-17T09:30:00.106530Z'
        delivered_at: '2024-05-17T09:30:00.107402Z'
        expires_at: null
        replayed: false
    Rejected:
      summary: Refused by the local transaction
      value:
        id: order-2024-000018
        tenant: null
        kind: order.create
        state: rolled_back
        delivery: none
        shard_key: acme
        topic: orders
        tag: created
        queue: {broker: broker-a, id: 3}
        message_id: 7F0000010A2C18B4AAC27E5D1F3C0002
        route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
        result: null
        error:
          code: rejected
          message: the customer has an order with this reference
          rejection: {sqlstate: '23505', constraint: orders_customer_reference_key}
        created_at: '2024-05-17T09:30:01.104211Z'
        decided_at: '2024-05-17T09:30:01.106530Z'
        delivered_at: null
        expires_at: null
        replayed: false
    Abandoned:
      summary: Never committed; the id may be used again
      value:
        id: order-2024-000019
        tenant: null
        kind: order.create
        state: rolled_back
        delivery: none
        shard_key: acme
        topic: orders
        tag: created
        queue: {broker: broker-a, id: 3}
        message_id: 7F0000010A2C18B4AAC27E5D1F3C0003
        route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
        result: null
        error:
          code: abandoned
          message: the request ended before its local transaction committed, and nothing was changed; its id may be used again
          rejection: null
        created_at: '2024-05-17T09:30:02.104211Z'
        decided_at: '2024-05-17T09:30:08.106530Z'
        delivered_at: null
        expires_at: null
        replayed: false
    Unknown:
      summary: Being found out
      value:
        id: order-2024-000020
        tenant: null
        kind: order.create
        state: unknown
        delivery: none
        shard_key: acme
        topic: orders
        tag: created
        queue: {broker: broker-a, id: 3}
        message_id: 7F0000010A2C18B4AAC27E5D1F3C0004
        route: {selector: hash, lane: null, reason: 'fnv1a64(shard_key) mod 8 = 3'}
        result: null
        error: null
        created_at: '2024-05-17T09:30:03.104211Z'
        decided_at: null
        delivered_at: null
        expires_at: null
        replayed: false
    UnknownHere:
      summary: Being found out, asked for by its id
      value:
        id: order-2024-000020
        tenant: null
        kind: null
        state: unknown
        delivery: none
        shard_key: null
        topic: null
        tag: null
        queue: null
        message_id: null
        route: null
        result: null
        error: null
        created_at: null
        decided_at: null
        delivered_at: null
        expires_at: null
        replayed: false
