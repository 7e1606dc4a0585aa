-- Raises an error for an id that is not valid; see txsvc.check_message.
--
-- Only functions with a fixed search_path call it.
CREATE FUNCTION txsvc.check_id(id text) RETURNS void
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    IF octet_length(id) > 255 OR id IN ('', '.', '..') OR id ~ '[^!-~]' THEN
        RAISE EXCEPTION 'txsvc.publish: id must have 1 to 255 printable ASCII characters without spaces, and not be . or ..'
            USING ERRCODE = 'TX027';
    END IF;
END $$;

REVOKE ALL ON FUNCTION txsvc.check_id FROM PUBLIC;
