-- +goose Up
-- The progress of the job that deletes old transactions. All replicas share it: the one that locks the row does the next
-- step.
CREATE TABLE txsvc.retention (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    block    bigint NOT NULL DEFAULT 0,                    -- the next block of txsvc.transactions
    next_at  timestamptz NOT NULL DEFAULT '-infinity'      -- no step begins earlier
);
INSERT INTO txsvc.retention DEFAULT VALUES;

-- Each transaction leaves a dead row version when it is marked as delivered, and another one when it is deleted. With the
-- default of 20 %, a large table would collect millions of them.
ALTER TABLE txsvc.transactions SET (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_insert_scale_factor = 0.05);
