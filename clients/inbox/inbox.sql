-- An inbox for RocketMQ consumers, for PostgreSQL 14 or newer. Load this file into the consumer's
-- database, which needs nothing else of txsvc. Then do each message's work in one transaction with
--
--     SELECT txsvc_inbox.first_time(consumer group, topic, message id)
--
-- and skip the work if the result is false. A role that has not loaded the file needs two rights:
--
--     GRANT USAGE ON SCHEMA txsvc_inbox TO consumer;
--     GRANT EXECUTE ON FUNCTION txsvc_inbox.first_time TO consumer;
--
-- The file is one statement, so that every driver can run it. Loading it again keeps the rows, the
-- retention and the rights, and does not disturb running consumers.
DO $install$
BEGIN
    -- Several consumers may load the file at the same time.
    PERFORM pg_advisory_xact_lock(hashtextextended('txsvc_inbox', 0));

    -- IF NOT EXISTS would need the right to create schemas, and would lock the table.
    IF to_regnamespace('txsvc_inbox') IS NULL THEN
        CREATE SCHEMA txsvc_inbox;
    END IF;

    IF to_regclass('txsvc_inbox.messages') IS NULL THEN
        -- The topic is in the key because a message that is passed on to another topic keeps its id.
        CREATE TABLE txsvc_inbox.messages (
            consumer_group text COLLATE "C",
            topic          text COLLATE "C",
            message_id     text COLLATE "C",
            received_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
            PRIMARY KEY (consumer_group, topic, message_id)
        );
        CREATE INDEX ON txsvc_inbox.messages (received_at);

        -- This table has one row. The retention must exceed TXSVC_RETENTION (7 days), in which txsvc
        -- can resend a message, plus the time that the copy can stay in a broker (3 days). NULL
        -- keeps all rows. RocketMQ's own producers can repeat an id after 28 days.
        CREATE TABLE txsvc_inbox.cleanup (
            retention     interval CHECK (retention > interval '0'),
            deleted_up_to timestamptz PRIMARY KEY
        );
        INSERT INTO txsvc_inbox.cleanup VALUES (interval '14 days', '-infinity');
    END IF;

    -- Deletes the oldest expired rows, unless another transaction is doing so.
    --
    -- While a snapshot is open, vacuum leaves deleted rows and old versions in place. So each
    -- statement enters an index past them, and the settings forbid every other plan.
    CREATE OR REPLACE FUNCTION txsvc_inbox.delete_expired() RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
    AS $$
    DECLARE
        batch_size     CONSTANT integer = 500;
        resume_at      timestamptz;
        expired_before timestamptz;
        last_deleted   timestamptz;
    BEGIN
        SELECT deleted_up_to, now() - retention INTO resume_at, expired_before
        FROM txsvc_inbox.cleanup ORDER BY deleted_up_to DESC LIMIT 1;

        PERFORM FROM txsvc_inbox.cleanup WHERE deleted_up_to = resume_at FOR UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            RETURN;
        END IF;

        WITH deleted AS (
            DELETE FROM txsvc_inbox.messages
            WHERE ctid = ANY (ARRAY(
                SELECT ctid FROM txsvc_inbox.messages
                WHERE received_at >= resume_at AND received_at < expired_before
                ORDER BY received_at LIMIT batch_size))
            RETURNING received_at
        )
        SELECT max(received_at) INTO last_deleted FROM deleted;

        IF last_deleted > resume_at THEN
            UPDATE txsvc_inbox.cleanup SET deleted_up_to = last_deleted WHERE deleted_up_to = resume_at;
        END IF;
    EXCEPTION WHEN serialization_failure THEN
        -- Another transaction has deleted these rows since the caller's snapshot was taken.
        RETURN;
    END $$;

    -- Returns true once for each group, topic and message id. If the caller rolls back, the call
    -- does not count. A call for a message that another transaction is handling waits for that
    -- transaction. If that one commits, the call returns false; above READ COMMITTED it fails with
    -- a serialization failure instead, and returns false in the next transaction.
    CREATE OR REPLACE FUNCTION txsvc_inbox.first_time(consumer_group text, topic text, message_id text)
    RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS $$
    BEGIN
        -- All messages without an id would count as copies of the first one.
        IF (consumer_group <> '' AND topic <> '' AND message_id <> '') IS NOT TRUE THEN
            RAISE EXCEPTION 'txsvc_inbox.first_time needs a consumer group, a topic and a message id'
                USING ERRCODE = 'invalid_parameter_value', HINT = 'An argument is null or empty.';
        END IF;

        INSERT INTO txsvc_inbox.messages VALUES (consumer_group, topic, message_id) ON CONFLICT DO NOTHING;
        IF NOT FOUND THEN
            RETURN false;
        END IF;

        -- One new row in 50 pays for a batch, so rows can go ten times as fast as they come.
        IF random() < 0.02 THEN
            PERFORM txsvc_inbox.delete_expired();
        END IF;

        RETURN true;
    END $$;

    -- A role that can call first_time can make a group skip a message.
    REVOKE ALL ON FUNCTION txsvc_inbox.first_time, txsvc_inbox.delete_expired FROM PUBLIC;
END $install$;
