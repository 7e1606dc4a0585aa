-- Finishes a cancel that has only left a marker (see txsvc.cancel_as), because the
-- transaction now uses the id again.
--
-- Another transaction may have scheduled the id again meanwhile. That message is
-- cancelled, so the later move wins. Anybody can write a marker, so
-- txsvc.cancel_row checks the caller's rights again.
CREATE FUNCTION txsvc.free_cancelled_id(caller name, message text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF txsvc.swap_cancel_marker(message, false) THEN
        PERFORM txsvc.cancel_row(caller, message);
    END IF;
END $$;

REVOKE ALL ON FUNCTION txsvc.free_cancelled_id FROM PUBLIC;
