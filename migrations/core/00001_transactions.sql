-- +goose Up
-- One row for each transaction id. The local transaction itself writes it, so the row exists if and only if the business
-- change does. Answers, check-backs and deliveries read everything they need from this row.
CREATE TABLE txsvc.transactions (
    id                text COLLATE "C" PRIMARY KEY,
    kind              text NOT NULL,
    -- The state is prepared, committed or rolled_back. The delivery is none, pending or delivered. There are no CHECK
    -- constraints for that, because each transaction would pay half as much for them as for the rest of the row: PostgreSQL
    -- parses their expressions again for every statement.
    state             text NOT NULL,
    delivery          text NOT NULL,
    -- The row only fences half messages of attempts that never committed. A new attempt with the id may replace it.
    abandoned         boolean NOT NULL DEFAULT false,
    -- UNIQ_KEYs of half messages that were answered "rollback" without a decided row. An attempt with one of them can never
    -- commit. Fences and attempts wait for each other on the primary key.
    fenced            text[],
    request_hash      bytea,
    shard_key         text NOT NULL,
    topic             text NOT NULL,
    tag               text NOT NULL,
    keys              text[],
    properties        jsonb,
    traceparent       text,
    broker            text NOT NULL,
    queue_id          integer NOT NULL,
    selector          text NOT NULL,
    reason            text NOT NULL,
    -- The half message of the transaction, with everything that END_TRANSACTION needs.
    uniq_key          text NOT NULL,
    commit_log_offset bigint NOT NULL,
    queue_offset      bigint NOT NULL,
    -- Kept until the message is known to be visible, so that the service can send it again if the broker has lost the half
    -- message.
    body              bytea,
    result            json,
    rejection         json,
    created_at        timestamptz NOT NULL,
    decided_at        timestamptz,
    delivered_at      timestamptz,
    expires_at        timestamptz,
    -- The lease. It ends only when the broker can no longer execute anything that the holder has sent.
    lease_until       timestamptz,
    lease_epoch       bigint NOT NULL DEFAULT 1,
    attempts          integer NOT NULL DEFAULT 0,
    last_error        text
);

-- For the resolver. The index is small, because rows leave it when their messages are visible.
CREATE INDEX transactions_pending ON txsvc.transactions (lease_until) WHERE delivery = 'pending';
