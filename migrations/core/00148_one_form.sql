-- +goose Up
-- Drops what only the replicas of earlier releases needed. The next migration
-- converts rows, and must not send the column format to a logical subscriber.
-- Publishers use none of these tables and views.

-- A row of txsvc.senders can name a batch that a replica was sending. It is copied
-- and not deleted, because a subscriber could not apply a change of a dropped table.
-- A subscriber gets the copies from its publisher.
-- +goose StatementBegin
DO $$
DECLARE
    is_subscribed boolean := false;
BEGIN
    IF to_regclass('txsvc.senders') IS NULL THEN
        RETURN;
    END IF;
    IF has_table_privilege('pg_catalog.pg_subscription_rel', 'SELECT') THEN
        is_subscribed := EXISTS (SELECT FROM pg_catalog.pg_subscription_rel WHERE srrelid = 'txsvc.senders'::regclass);
    END IF;

    LOCK TABLE txsvc.senders; -- and txsvc.sending
    ALTER TABLE txsvc.sending NO INHERIT txsvc.senders;
    IF NOT is_subscribed THEN
        INSERT INTO txsvc.sending (topic, sender, until, seqs, routes, brokers, queues, selectors, reasons)
        SELECT topic, sender, until, seqs, routes, brokers, queues, selectors, reasons FROM txsvc.senders
        WHERE topic NOT IN (SELECT topic FROM txsvc.sending);
    END IF;
    DROP TABLE txsvc.senders;
END $$;
-- +goose StatementEnd

ALTER TABLE txsvc.producers DROP COLUMN IF EXISTS format;

-- Without a rule, only the participant's answer ends a transaction.
ALTER TABLE txsvc.prepared ALTER COLUMN expiry_rule SET DEFAULT 'if_unknown';
