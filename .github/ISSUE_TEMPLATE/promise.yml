name: A lost, doubled or misplaced message, or a false answer
description: A promise of docs/guarantees.md was broken.
labels: [promise]
body:
  - type: markdown
    attributes:
      value: |
        Ids, times and queues are enough to look into it. Please attach **no payloads**: not from rows, messages or logs.
        Keep the rows (`TXSVC_RETENTION`) and the broker's logs until this is understood.
  - type: dropdown
    id: kind
    attributes:
      label: What was broken?
      multiple: true
      options:
        - lost (committed, and no message is visible)
        - doubled (more than one visible message of one transaction)
        - ghost (a message is visible, and nothing is committed)
        - misplaced (another queue than the answer names)
        - out of order (a kind with ordered, one shard key)
        - a false answer
    validations: {required: true}
  - type: textarea
    id: ids
    attributes:
      label: Ids
      description: Of each transaction, the id, the kind, the answer's state, delivery, queue and message_id, and the time. How many of how many?
    validations: {required: true}
  - type: textarea
    id: rows
    attributes:
      label: The rows
      description: |
        select id, kind, state, delivery, topic, broker, queue_id, attempts, lease_until, last_error, created_at, decided_at, delivered_at
        from txsvc.current where id in (…);
        select id, topic, deliver_at, created_at from txsvc.unsent where id in (…)
      render: text
  - type: textarea
    id: verify
    attributes:
      label: txsvc verify
      description: |
        The report, if it can be repeated: `txsvc verify --json` on a staging stack. It names ids and classes, and the first 64 bytes of
        results where answers differ: remove those if they are not public.
      render: json
  - type: textarea
    id: around
    attributes:
      label: What happened at that time?
      description: Restarts, failovers, network faults, changed queues, restored databases. The lines of the service's log about these ids.
    validations: {required: true}
  - type: textarea
    id: setup
    attributes:
      label: Setup
      description: |
        `txsvc version`; replicas; PostgreSQL (version, standbys, pooler); RocketMQ (version, brokers, slaves, settings that are not the
        defaults); proxies or a service mesh in between. Which of the assumptions in docs/guarantees.md do not hold?
    validations: {required: true}
