-- These statements correct times that lie more than @tolerance too far in the
-- future. They use now(), because PostgreSQL uses no index for a comparison with
-- clock_timestamp(). A corrected lease gets its full duration from now, because the
-- clock may have been set a moment ago, and a process may hold the row.

-- name: repairLeases
-- @longest is the longest lease or pause, with the tolerance. Parked rows stay parked.
UPDATE txsvc.transactions SET lease_until = now() + @lease::interval WHERE id = ANY (ARRAY(
    SELECT id FROM txsvc.transactions
    WHERE id = ANY (ARRAY(SELECT id FROM txsvc.pending_since(now() + @longest::interval, parked => false) LIMIT @limit))
        AND lease_until > now() + @longest::interval AND lease_until < {parked_lease}
    FOR UPDATE SKIP LOCKED));

-- name: repairSenders
UPDATE txsvc.sending SET until = now() + @lease::interval WHERE topic = ANY (ARRAY(
    SELECT topic FROM {batches(@scans)} AS b WHERE until > now() + @lease::interval + @tolerance::interval));

-- name: repairProducers
UPDATE txsvc.producers SET seen_at = now() WHERE seen_at > now() + @tolerance::interval;

-- name: repairBrokers
-- Delivered marks are refused until noticed_at. The true known_since may be earlier
-- by as much as the clock was wrong.
UPDATE txsvc.brokers
SET noticed_at = least(noticed_at, now()),
    known_since = CASE WHEN known_since > now() THEN known_since - @skew::interval ELSE known_since END
WHERE greatest(noticed_at, known_since) > now() + @tolerance::interval;

-- name: repairQuestions
-- The expiry does not change, because the participant knows it.
UPDATE txsvc.prepared
SET due_at = least(due_at - (greatest(prepared_at, asked_at) - now()), CASE WHEN expires_at > now() THEN expires_at END),
    prepared_at = least(prepared_at, now()),
    asked_at = CASE WHEN asked_at > now() THEN now() ELSE asked_at END
WHERE greatest(prepared_at, asked_at) > now() + @tolerance::interval;

-- name: repairAcceptedQueues
UPDATE txsvc.topic_queues SET in_use_from = now() + @pause::interval
WHERE in_use_from > now() + @pause::interval + @tolerance::interval;
