-- Returns the message id for a sequence number from txsvc.seq.
--
-- The id has RocketMQ's format, because its tools read the time from it: a prefix
-- of ten bytes, four bytes of milliseconds since the month began, and a counter
-- of two. The sequence number is spread over prefix and counter, and makes the id unique.
CREATE FUNCTION txsvc.message_id(origin bytea, seq bigint, utc timestamp) RETURNS text
LANGUAGE sql IMMUTABLE
RETURN upper(encode(
    origin
    || int4send((seq >> 16)::integer)
    || substring(int8send(
        ((date_part('epoch', utc - date_trunc('month', utc)) * 1000)::bigint << 16) | (seq & 65535)) FROM 3),
    'hex'));
