-- +goose Up
-- A slow transaction held back the watermark of its process, and with it all later messages. The watermark is now
-- passed_before: all messages of earlier tracked rows are visible, except those of the exceptions, which are named by their
-- created_at.
--
-- visible_before is the first exception, or the watermark if there is none. Processes of the previous version read only this
-- column, and call later messages pending. They also write only this column.
ALTER TABLE txsvc.producers
    ADD COLUMN passed_before timestamptz,
    ADD COLUMN exceptions    timestamptz[];

CREATE OR REPLACE VIEW txsvc.current AS
    SELECT id, kind, state, CASE WHEN delivery <> 'tracked' THEN delivery
            WHEN EXISTS (SELECT FROM txsvc.producers p WHERE p.prefix = left(t.uniq_key, 20) AND t.created_at >= p.visible_before
                AND (t.created_at >= coalesce(p.passed_before, p.visible_before) OR t.created_at = ANY (p.exceptions))) THEN 'pending'
            ELSE 'delivered' END AS delivery,
        shard_key, topic, tag, keys, properties, traceparent, broker, queue_id, selector, reason, uniq_key, commit_log_offset, queue_offset,
        body, result, rejection, created_at, decided_at, delivered_at, expires_at, lease_until, lease_epoch, attempts, last_error,
        outbox, ordered, line, abandoned, fenced
    FROM txsvc.transactions t;
