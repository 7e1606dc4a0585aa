-- Returns the number of the advisory lock on an ordered key: FNV-1a with 64 bits, as the
-- service computes it for ordered kinds (rows.KeyLock). The seed already
-- contains the topic.
--
-- The two halves are computed separately, because bigint does not wrap around.
CREATE FUNCTION txsvc.key_lock(seed bigint, shard_key text) RETURNS bigint
LANGUAGE plpgsql IMMUTABLE STRICT
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    bytes bytea := convert_to(shard_key, 'UTF8');
    high  bigint := (seed >> 32) & 4294967295;
    low   bigint := seed & 4294967295;
BEGIN
    FOR i IN 0 .. length(bytes) - 1 LOOP
        low := low # get_byte(bytes, i);
        high := (high * 435 + ((low * 435) >> 32) + (low << 8)) & 4294967295;
        low := (low * 435) & 4294967295;
    END LOOP;
    RETURN (high << 32) | low;
END $$;

REVOKE ALL ON FUNCTION txsvc.key_lock FROM PUBLIC;
