-- +goose Up
-- A hash of the request's meaning; request_hash is a hash of its bytes. If the same request comes again with another order
-- of keys, other white space or other escapes, it is a repetition. Rows of the previous version have null, and use
-- request_hash alone.
ALTER TABLE txsvc.transactions ADD COLUMN fingerprint bytea;
