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

-- +goose Down
-- +goose StatementBegin
DO $$
BEGIN
    LOCK TABLE txsvc.tenants;
    DELETE FROM txsvc.tenants later USING txsvc.tenants t WHERE later.name = t.name AND (later.since, later.ctid) > (t.since, t.ctid);
    ALTER TABLE txsvc.tenants DROP CONSTRAINT IF EXISTS tenants_pkey, ADD PRIMARY KEY (name), REPLICA IDENTITY DEFAULT;
END $$;
-- +goose StatementEnd
SET lock_timeout = '10min';
DROP INDEX CONCURRENTLY IF EXISTS txsvc.tenants_name;
RESET lock_timeout;
