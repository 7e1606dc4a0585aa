-- +goose Up
-- The processes that use this database. The ids of all messages of a process (UNIQ_KEY) begin with its prefix. A check-back
-- with an unknown prefix is about a half message of another service or database that uses the same producer group, so this
-- service must not answer it. Processes of the previous version are not in this table. Their half messages are recognized by
-- the rows that name them.
CREATE TABLE txsvc.producers (
    prefix  text COLLATE "C" PRIMARY KEY,
    seen_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
