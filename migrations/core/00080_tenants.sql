-- +goose Up
-- All tenants that have, or once had, a key, a token or a transaction. If a client without a tenant uses an id such as
-- acme/order-1, the id could belong to acme, even after acme's last key is gone. The migration reads the transactions once,
-- without blocking writers.
CREATE TABLE txsvc.tenants (
    name  text COLLATE "C" PRIMARY KEY,
    since timestamptz NOT NULL DEFAULT clock_timestamp()
);
INSERT INTO txsvc.tenants (name)
    SELECT tenant FROM txsvc.api_keys WHERE tenant IS NOT NULL
    UNION SELECT tenant FROM txsvc.audit WHERE tenant IS NOT NULL
    UNION SELECT tenant FROM txsvc.transactions WHERE tenant IS NOT NULL;
