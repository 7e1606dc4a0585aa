-- +goose NO TRANSACTION
-- CREATE INDEX CONCURRENTLY does not block writers, but PostgreSQL runs it only outside of transactions. So each statement can be
-- run again after a failure.
-- +goose Up
-- With a unique index, all transactions of a new tenant would wait for the first one that has inserted its name. Without one, a name
-- can have a few rows, and readers only ask whether it has any.
SET lock_timeout = '10min';
DROP INDEX CONCURRENTLY IF EXISTS txsvc.tenants_name;
CREATE INDEX CONCURRENTLY tenants_name ON txsvc.tenants (name);
RESET lock_timeout;
-- Without a replica identity, a publication of all tables would forbid deletes.
ALTER TABLE txsvc.tenants REPLICA IDENTITY FULL, DROP CONSTRAINT IF EXISTS tenants_pkey;
