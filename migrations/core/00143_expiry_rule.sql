-- +goose Up
-- A participant that is silent may have committed, so time alone ends a transaction only if somebody has asked for that.
-- expires_at is NULL without an expiry. expiry_rule says whether an expired transaction is rolled back; see txn.ExpiryRule.
-- The rule is stored, because the transaction's kind can be changed or removed while it waits.
-- It is NULL in rows that an earlier release writes, until the first claim derives it.
ALTER TABLE txsvc.prepared
    ALTER COLUMN expires_at DROP NOT NULL,
    ADD COLUMN expiry_rule text;

-- +goose Down
-- The previous version needs an expiry, so the transactions without one get the longest.
UPDATE txsvc.transactions SET expires_at = now() + interval '720 hours' WHERE state = 'prepared' AND expires_at IS NULL;
UPDATE txsvc.prepared SET expires_at = now() + interval '720 hours' WHERE expires_at IS NULL;
ALTER TABLE txsvc.prepared ALTER COLUMN expires_at SET NOT NULL, DROP COLUMN expiry_rule;
