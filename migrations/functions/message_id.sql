-- Returns the message id for a sequence number from txsvc.seq.
--
-- The id has RocketMQ's format, because its tools read the time from it: a prefix
-- of ten bytes, four bytes of milliseconds since the month began, and a counter
-- of two. The six bytes of origin replace the first two of the sequence number, and
-- the time goes before its last two. So the sequence number makes the id unique.
--
-- The milliseconds need an unsigned integer, and oid is the only one.
CREATE FUNCTION txsvc.message_id(origin bytea, seq bigint, utc timestamp) RETURNS text
LANGUAGE sql IMMUTABLE
RETURN upper(encode(
    overlay(
        overlay(int8send(seq)
            PLACING oidsend((date_part('epoch', utc - date_trunc('month', utc)) * 1000)::bigint::oid) FROM 7 FOR 0)
        PLACING origin FROM 1 FOR 2),
    'hex') COLLATE "C");
