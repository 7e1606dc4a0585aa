-- An inbox for RocketMQ consumers, for PostgreSQL 14 or newer. Load this file into the consumer's
-- database, which needs nothing else of txsvc. Then do each message's work in one transaction with
--
--     SELECT txsvc_inbox.is_new(consumer group, topic, message id, digest of the content)
--
-- and skip the work if the result is false. docs/consumers.md defines the digest. The role that
-- has loaded the file lets another role use the inbox with
--
--     SELECT txsvc_inbox.grant_consume('billing')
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
    END IF;

    IF to_regclass('txsvc_inbox.cleanup') IS NULL THEN
        -- This table has one row. A copy that arrives after the retention has its effect again.
        -- txsvc can resend a message during TXSVC_RETENTION (7 days), and the copy then waits until
        -- the group reads it. A reset of the group's offsets reaches as far back as the broker's
        -- oldest message. That can be months, because a broker deletes only whole files of 1 GiB,
        -- and never the newest. NULL keeps all rows.
        CREATE TABLE txsvc_inbox.cleanup (
            retention     interval CHECK (retention > interval '0'),
            deleted_up_to timestamptz PRIMARY KEY
        );
    END IF;

    -- Adds the row of txsvc_inbox.cleanup, which is missing after a TRUNCATE, a dump without data,
    -- or a squashed migration. The caller holds the advisory lock of this file.
    CREATE OR REPLACE FUNCTION txsvc_inbox.add_cleanup_row() RETURNS void
    LANGUAGE plpgsql
    AS $$
    BEGIN
        INSERT INTO txsvc_inbox.cleanup (retention, deleted_up_to)
        SELECT interval '14 days', '-infinity'
        WHERE NOT EXISTS (SELECT FROM txsvc_inbox.cleanup)
        ON CONFLICT DO NOTHING;
    EXCEPTION WHEN serialization_failure THEN
        -- Another transaction has added the row since the caller's snapshot was taken.
        RETURN;
    END $$;

    -- Sets how long rows are kept. NULL keeps all rows.
    CREATE OR REPLACE FUNCTION txsvc_inbox.set_retention(retention interval) RETURNS void
    LANGUAGE plpgsql
    AS $$
    BEGIN
        PERFORM pg_advisory_xact_lock(hashtextextended('txsvc_inbox', 0));
        PERFORM txsvc_inbox.add_cleanup_row();

        UPDATE txsvc_inbox.cleanup SET retention = set_retention.retention;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'txsvc_inbox.cleanup was changed at the same time; try again'
                USING ERRCODE = 'serialization_failure';
        END IF;
    END $$;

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
        batch          tid[];
        batch_end      timestamptz;
        next_resume_at timestamptz;
    BEGIN
        SELECT deleted_up_to, now() - retention INTO resume_at, expired_before
        FROM txsvc_inbox.cleanup ORDER BY deleted_up_to DESC LIMIT 1;

        IF NOT FOUND THEN
            IF pg_try_advisory_xact_lock(hashtextextended('txsvc_inbox', 0)) THEN
                PERFORM txsvc_inbox.add_cleanup_row();
            END IF;
            RETURN;
        END IF;

        PERFORM FROM txsvc_inbox.cleanup WHERE deleted_up_to = resume_at FOR UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            RETURN;
        END IF;

        SELECT array_agg(ctid), max(received_at) INTO batch, batch_end
        FROM (
            SELECT ctid, received_at FROM txsvc_inbox.messages
            WHERE received_at >= resume_at AND received_at < expired_before
            ORDER BY received_at LIMIT batch_size
        ) AS expired;

        IF batch IS NULL THEN
            RETURN;
        END IF;

        -- In a partitioned table, newer rows of other partitions have the same ctids. IS TRUE
        -- keeps the planner from using the index for that condition.
        DELETE FROM txsvc_inbox.messages WHERE ctid = ANY (batch) AND (received_at <= batch_end) IS TRUE;

        -- An import or a restore can add rows before resume_at. The search for them passes all
        -- deleted rows, so it runs only once an hour, and not during a backlog.
        next_resume_at = batch_end;
        IF cardinality(batch) < batch_size AND resume_at < date_trunc('hour', batch_end) THEN
            SELECT least(batch_end, min(received_at)) INTO next_resume_at FROM txsvc_inbox.messages;
        END IF;

        IF next_resume_at <> resume_at THEN
            UPDATE txsvc_inbox.cleanup SET deleted_up_to = next_resume_at WHERE deleted_up_to = resume_at;
        END IF;
    EXCEPTION WHEN serialization_failure THEN
        -- Another transaction has deleted these rows since the caller's snapshot was taken.
        RETURN;
    END $$;

    -- Stores one row for is_new. Consumers call is_new, because different messages can share an id.
    --
    -- Returns true once for each group, topic and message id. If the caller rolls back, the call
    -- does not count. A call for a message that another transaction is handling waits for that
    -- transaction. If that one commits, the call returns false; above READ COMMITTED it fails with
    -- a serialization failure instead, and returns false in the next transaction.
    CREATE OR REPLACE FUNCTION txsvc_inbox.first_time(consumer_group text, topic text, message_id text)
    RETURNS boolean
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS $$
    #variable_conflict use_column
    BEGIN
        -- All messages without an id would count as copies of the first one.
        IF (consumer_group <> '' AND topic <> '' AND message_id <> '') IS NOT TRUE THEN
            RAISE EXCEPTION 'txsvc_inbox.first_time needs a consumer group, a topic and a message id'
                USING ERRCODE = 'invalid_parameter_value', HINT = 'An argument is null or empty.';
        END IF;

        -- Naming the key makes the call fail if the table has lost that key, as it does when it is
        -- partitioned by time. Otherwise every copy would pass.
        INSERT INTO txsvc_inbox.messages (consumer_group, topic, message_id)
        VALUES (first_time.consumer_group, first_time.topic, first_time.message_id)
        ON CONFLICT (consumer_group, topic, message_id) DO NOTHING;
        IF NOT FOUND THEN
            RETURN false;
        END IF;

        -- One new row in 50 pays for a batch, so rows can go ten times as fast as they come.
        IF random() < 0.02 THEN
            PERFORM txsvc_inbox.delete_expired();
        END IF;

        RETURN true;
    END $$;

    -- Works like first_time, but tells apart messages that share an id by the digest of their
    -- content. Without a digest, it compares only the id.
    --
    -- A message with a digest gets three rows, so that callers of both functions recognize each
    -- other's messages:
    --
    --     ID          the row that first_time looks for
    --     ID#         says that the id was stored with a digest
    --     ID#DIGEST   the message itself
    --
    -- If the id was stored without a digest, the first message that comes with one counts as its copy.
    CREATE OR REPLACE FUNCTION txsvc_inbox.is_new(consumer_group text, topic text, message_id text, digest text)
    RETURNS boolean
    LANGUAGE plpgsql
    AS $$
    DECLARE
        new_id     boolean;
        had_digest boolean;
        new_digest boolean;
    BEGIN
        new_id = txsvc_inbox.first_time(consumer_group, topic, message_id);
        IF coalesce(digest, '') = '' THEN
            RETURN new_id;
        END IF;

        had_digest = NOT txsvc_inbox.first_time(consumer_group, topic, message_id || '#');
        new_digest = txsvc_inbox.first_time(consumer_group, topic, message_id || '#' || digest);

        RETURN new_digest AND (new_id OR had_digest);
    END $$;

    -- Lets a role call is_new. It runs with the rights of its caller, who must own the inbox.
    CREATE OR REPLACE FUNCTION txsvc_inbox.grant_consume(consumer name) RETURNS void
    LANGUAGE plpgsql
    AS $$
    BEGIN
        EXECUTE 'GRANT USAGE ON SCHEMA txsvc_inbox TO ' || quote_ident(consumer);
        EXECUTE 'GRANT EXECUTE ON FUNCTION txsvc_inbox.first_time TO ' || quote_ident(consumer);
    END $$;

    -- A role that can call first_time can make a group skip a message. is_new runs with its
    -- caller's rights, so the right to call first_time decides for both.
    REVOKE ALL ON FUNCTION txsvc_inbox.first_time, txsvc_inbox.delete_expired, txsvc_inbox.grant_consume
        FROM PUBLIC;
    GRANT EXECUTE ON FUNCTION txsvc_inbox.is_new TO PUBLIC;

    PERFORM txsvc_inbox.add_cleanup_row();

    -- The cleanup starts over, so it finds imported rows at once. If a consumer is cleaning up right
    -- now, the hourly search finds them.
    BEGIN
        UPDATE txsvc_inbox.cleanup SET deleted_up_to = '-infinity'
        WHERE deleted_up_to IN (
            SELECT deleted_up_to FROM txsvc_inbox.cleanup WHERE deleted_up_to > '-infinity' FOR UPDATE SKIP LOCKED);
    EXCEPTION WHEN serialization_failure OR unique_violation THEN
        NULL; -- a consumer has just changed the row, or a restore has added a second one
    END;
END $install$;
