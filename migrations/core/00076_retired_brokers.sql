-- +goose Up
-- Brokers that operators have retired. The service does not use their queues, and sends messages that wait for them to other
-- queues. That includes rows that appear later: transactions that are still prepared, and those of processes that die in the
-- meantime.
CREATE TABLE txsvc.retired_brokers (
    broker     text COLLATE "C" PRIMARY KEY,
    retired_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    reason     text NOT NULL
);
