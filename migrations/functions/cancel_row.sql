-- Cancels the caller's scheduled message, and frees its id for this transaction.
-- It returns false if the message is already on its way.
--
-- Appending an empty text to delivery hides that condition from the partial
-- indexes, and so keeps PostgreSQL on the primary key.
CREATE FUNCTION txsvc.cancel_row(caller name, message text) RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    PERFORM FROM txsvc.transactions t
        WHERE t.id = message AND t.delivery || '' IN ('scheduled', 'none') AND t.deliver_at IS NOT NULL
            AND txsvc.is_own_message(caller, t.tenant, t.topic)
        FOR NO KEY UPDATE SKIP LOCKED;

    -- A statement that has waited keeps the row's lock even if the row no longer
    -- matches. Only a rollback releases that lock, so a wait needs a subtransaction.
    IF NOT FOUND THEN
        BEGIN
            PERFORM FROM txsvc.transactions t
                WHERE t.id = message AND t.delivery || '' IN ('scheduled', 'none')
                    AND t.deliver_at IS NOT NULL
                    AND txsvc.is_own_message(caller, t.tenant, t.topic)
                FOR NO KEY UPDATE;
            IF NOT FOUND THEN
                RAISE SQLSTATE 'TX015';
            END IF;
        EXCEPTION WHEN SQLSTATE 'TX015' THEN
            RETURN false;
        END;
    END IF;

    UPDATE txsvc.transactions t
        SET delivery = 'none', cancelled_in = pg_current_xact_id(), seq = NULL, selector_arg = NULL,
            decided_at = coalesce(t.decided_at, clock_timestamp()),
            body = CASE t.delivery WHEN 'none' THEN t.body END
        WHERE t.id = message;

    RETURN true;
END $$;

REVOKE ALL ON FUNCTION txsvc.cancel_row FROM PUBLIC;
