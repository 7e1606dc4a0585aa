-- +goose NO TRANSACTION
-- CREATE INDEX CONCURRENTLY does not block writers, but PostgreSQL runs it only outside of transactions. So a failed
-- migration leaves some changes behind, and each statement can be run again.
-- +goose Up
-- A row with the delivery 'tracked' is written once and never marked. The process that has written it keeps track of its
-- message. The row's uniq_key begins with the prefix of that process.
--
-- By created_at, all tracked rows of a process before visible_before have visible messages. Those from there up to the
-- ceiling may have none yet, and others look for these messages when the process is gone. If a process is not in this table,
-- all messages of its tracked rows are visible. Processes of the previous version have format 1. They do not track rows, and
-- must not meet tracked ones.
ALTER TABLE txsvc.producers
    ADD COLUMN IF NOT EXISTS format         integer NOT NULL DEFAULT 1,
    ADD COLUMN IF NOT EXISTS visible_before timestamptz,
    -- No attempt that began earlier is still running, so its half message may be fenced.
    ADD COLUMN IF NOT EXISTS settled_before timestamptz,
    ADD COLUMN IF NOT EXISTS ceiling        timestamptz;

-- When the messages of tracked rows became visible. One row has the times of many messages; see package producers.
CREATE TABLE IF NOT EXISTS txsvc.visible (
    producer text COLLATE "C" NOT NULL,
    before   timestamptz NOT NULL, -- has the rows from the one before up to here, by created_at
    times    bytea NOT NULL,
    PRIMARY KEY (producer, before)
);

-- The transactions with the state of their messages, for people.
CREATE OR REPLACE VIEW txsvc.current AS
    SELECT id, kind, state, CASE WHEN delivery <> 'tracked' THEN delivery
            WHEN EXISTS (SELECT FROM txsvc.producers p WHERE p.prefix = left(t.uniq_key, 20) AND t.created_at >= p.visible_before) THEN 'pending'
            ELSE 'delivered' END AS delivery,
        shard_key, topic, tag, keys, properties, traceparent, broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
        body, result, rejection, created_at, decided_at, delivered_at, expires_at, lease_until, lease_epoch, attempts, last_error,
        outbox, ordered, line, abandoned, fenced
    FROM txsvc.transactions t;

SET lock_timeout = '10min';
-- Others find the rows of a dead process with this index. It also serves lists of transactions, newest first.
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_created;
CREATE INDEX CONCURRENTLY transactions_created ON txsvc.transactions (created_at);
RESET lock_timeout;
