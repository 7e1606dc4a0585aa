# The kinds of the contenders with batch: true. They have a file of their own, so that -against can run builds without the option.

kinds:
  note.batch:
    path: /v1/batch
    topic: bench-batch
    batch: true
    local:
      sql: |
        insert into bench.batch_notes (id, shard_key, n) values (@id, @shard_key, (@payload->>'n')::int)
        returning seq, at
  note.outbatch:
    path: /v1/outbatch
    topic: bench-outbatch
    delivery: outbox
    batch: true
    local:
      sql: |
        insert into bench.outbatch_notes (id, shard_key, n) values (@id, @shard_key, (@payload->>'n')::int)
        returning seq, at
