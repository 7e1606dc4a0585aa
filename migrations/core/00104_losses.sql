-- +goose NO TRANSACTION
-- CREATE INDEX CONCURRENTLY does not block writers, but PostgreSQL runs it only outside of transactions. So each statement can be
-- run again after a failure.
-- +goose Up
-- One row for each broker that a replica has connected to. A run is one start of one member of the broker's group. Another run may
-- lack the end of the log, so a replica compares the recent deliveries with its queues.
CREATE TABLE IF NOT EXISTS txsvc.brokers (
    broker      text PRIMARY KEY,
    run         text NOT NULL,                            -- empty: the broker does not say when it started
    comparing   boolean NOT NULL DEFAULT false,           -- ordered messages wait meanwhile
    noticed_at  timestamptz NOT NULL DEFAULT '-infinity', -- when the last comparison was asked for
    seen_at     timestamptz NOT NULL,                     -- when a run that needed no further comparison last answered
    known_since timestamptz NOT NULL                      -- only an operator compares earlier deliveries
);

-- The losses that comparisons have found.
CREATE TABLE IF NOT EXISTS txsvc.losses (
    broker       text NOT NULL,
    noticed_at   timestamptz NOT NULL,
    state        text NOT NULL, -- repairing, repaired, waiting or handled
    first_at     timestamptz NOT NULL,
    last_at      timestamptz NOT NULL,
    missing      bigint NOT NULL,
    without_body bigint NOT NULL,
    empty_store  boolean NOT NULL,
    groups       jsonb NOT NULL,
    PRIMARY KEY (broker, noticed_at)
);

ALTER TABLE txsvc.transactions
    -- The body is kept only for a repair, and the sweep of the retention removes it.
    ADD COLUMN IF NOT EXISTS drops_body boolean,
    -- When the row became pending again because the broker had lost its message.
    ADD COLUMN IF NOT EXISTS resent_at  timestamptz;

SET lock_timeout = '10min';
-- The index on created_at finds the rows that were delivered at once, and this one finds all others.
DROP INDEX CONCURRENTLY IF EXISTS txsvc.transactions_late;
CREATE INDEX CONCURRENTLY transactions_late ON txsvc.transactions (greatest(delivered_at, decided_at))
    WHERE greatest(delivered_at, decided_at) - created_at > interval '10 seconds';
RESET lock_timeout;
