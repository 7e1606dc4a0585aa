-- +goose Up
-- A participant that is silent may have committed, so time alone ends a transaction only if somebody has asked for that.
-- expires_at is NULL without an expiry. expiry_rule says whether an expired transaction is rolled back; see txn.ExpiryRule.
-- The rule is stored, because the transaction's kind can be changed or removed while it waits.
-- It is NULL in rows that an earlier release writes, until the first claim derives it.
ALTER TABLE txsvc.prepared
    ALTER COLUMN expires_at DROP NOT NULL,
    ADD COLUMN expiry_rule text;
