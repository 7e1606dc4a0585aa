-- +goose Up
-- The prepared transactions, and when the service has to look at each of them. A row is inserted together with its
-- transaction, and deleted by the statement that decides it. So there are few rows, and transactions of other kinds have no
-- extra cost.
CREATE TABLE txsvc.prepared (
    id          text COLLATE "C" PRIMARY KEY,
    kind        text COLLATE "C" NOT NULL,
    prepared_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    expires_at  timestamptz NOT NULL,
    -- When the service looks at the transaction next, to ask its participant or because it has expired. The process that
    -- looks at it first sets a later time. So no other process does the same meanwhile, and another one continues if the
    -- first has died.
    due_at      timestamptz NOT NULL,
    asked_at    timestamptz,
    asked       integer NOT NULL DEFAULT 0,
    answer      text -- the result of the last question, for people
);
CREATE INDEX prepared_due ON txsvc.prepared (kind, due_at);
-- Rows exist for seconds and are updated, so they need an early vacuum.
ALTER TABLE txsvc.prepared SET (autovacuum_vacuum_scale_factor = 0.05, fillfactor = 80);
