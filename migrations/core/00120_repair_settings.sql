-- +goose Up
-- One replica repairs a broker's loss for all services of a database, so each
-- service stores the settings that a repair needs: rewind_consumers: false, and
-- the kinds with body: result, whose rows have no body.
ALTER TABLE txsvc.topics
    ADD COLUMN no_rewind boolean NOT NULL DEFAULT false,
    ADD COLUMN result_kinds text[];
