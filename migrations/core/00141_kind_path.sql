-- +goose Up
-- A request at a kind's own path does not name its kind. The row keeps the path
-- that its kind had, so that a repeat is recognized after the path has gone to
-- another kind. It is '' for a kind without a path, and NULL in earlier rows.
ALTER TABLE txsvc.transactions ADD COLUMN path text;
