-- +goose Up
-- The pending comparison is for another run than the last one, so consumers had to reconnect.
ALTER TABLE txsvc.brokers ADD COLUMN run_changed boolean NOT NULL DEFAULT false;

-- A loss needs work after its comparison: consumer groups can reconnect late, and unreadable queues can become readable.
ALTER TABLE txsvc.losses
    ADD COLUMN seen_at    timestamptz,                              -- when the earlier run last answered
    ADD COLUMN rewound    jsonb NOT NULL DEFAULT '[]',              -- consumer groups that were moved back
    ADD COLUMN cuts       jsonb NOT NULL DEFAULT '[]',              -- queues whose consumer groups are still watched
    ADD COLUMN unreadable jsonb NOT NULL DEFAULT '[]',              -- queues that are not compared yet
    ADD COLUMN review_at  timestamptz NOT NULL DEFAULT '-infinity'; -- no other replica works on the loss before this time

-- The latest delivery among the deleted rows. A later message without a row means that the database has lost the row.
ALTER TABLE txsvc.retention ADD COLUMN deleted_until timestamptz;
