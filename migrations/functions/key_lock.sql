-- Returns the number of the advisory lock on an ordered key: FNV-1a with 64 bits, as the
-- service computes it for ordered kinds (rows.KeyLock). The seed already
-- contains the topic.
--
-- bigint does not wrap around, so the hash is kept in two parts. The prime is
-- 2^40 + 435, so the parts have 40 and 24 bits. The bits of low above those 40 are
-- its carry.
--
-- Only functions with a fixed search_path call it.
CREATE FUNCTION txsvc.key_lock(seed bigint, shard_key text) RETURNS bigint
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    bytes bytea := convert_to(shard_key, 'UTF8');
    high  bigint := seed >> 40;
    low   bigint := seed;
BEGIN
    FOR i IN 0 .. length(bytes) - 1 LOOP
        low := ((low & 1099511627775) # get_byte(bytes, i)) * 435;
        high := (high * 435 + low / 435 + (low >> 40)) & 16777215;
    END LOOP;
    RETURN (high << 40) | (low & 1099511627775);
END $$;

REVOKE ALL ON FUNCTION txsvc.key_lock FROM PUBLIC;
