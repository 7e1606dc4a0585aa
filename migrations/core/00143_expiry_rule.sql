-- +goose Up
-- A participant that is silent may have committed, so time alone ends a transaction only if somebody has asked for that.
-- expires_at is NULL without an expiry. expiry_rule says whether an expired transaction is rolled back; see txn.ExpiryRule.
-- The rule is stored, because the transaction's kind can be changed or removed while it waits.
ALTER TABLE txsvc.prepared
    ALTER COLUMN expires_at DROP NOT NULL,
    ADD COLUMN expiry_rule text NOT NULL DEFAULT 'if_unknown';

-- A transaction of a kind without a check_url is first due at its expiry. Its kind or its request has asked for that expiry,
-- unless it is the former default of 12 hours.
UPDATE txsvc.prepared SET expiry_rule = 'always'
WHERE due_at >= expires_at AND coalesce(answer, '') = ''
    AND expires_at - prepared_at NOT BETWEEN interval '11:59:59' AND interval '12:00:01';

-- +goose Down
-- The previous version needs an expiry, so the transactions without one get the longest.
UPDATE txsvc.transactions SET expires_at = now() + interval '720 hours' WHERE state = 'prepared' AND expires_at IS NULL;
UPDATE txsvc.prepared SET expires_at = now() + interval '720 hours' WHERE expires_at IS NULL;
ALTER TABLE txsvc.prepared ALTER COLUMN expires_at SET NOT NULL, DROP COLUMN expiry_rule;
