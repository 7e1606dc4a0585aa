-- Returns the number of the advisory lock on an ordered key. Keys with the same hash
-- share a lock, so their transactions sometimes wait without need. The number can
-- differ between servers, so it is never stored beyond a transaction.
CREATE FUNCTION txsvc.key_lock(topic text, shard_key text) RETURNS bigint
LANGUAGE sql IMMUTABLE
RETURN hashtextextended(shard_key COLLATE "C", hashtextextended(topic COLLATE "C", 0));
