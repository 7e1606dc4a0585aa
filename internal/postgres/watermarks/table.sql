-- macro: to_pending
-- The assignments that make a tracked row explicitly pending. attempts = 1 tells the
-- next holder to find out what was already sent. The lease counts from the decision,
-- or from now if the database's clock was set back to before the decision.
delivery = 'pending', attempts = 1, lease_until = least(decided_at, clock_timestamp()) + @lease::interval

-- macro: is_tracked_by_prefix
-- The row t is a tracked row of the process @prefix.
delivery = 'tracked' AND {producer_of(t)} = @prefix

-- macro: first_lease_ended
-- A decision in the future is from a clock that was set back since.
(decided_at < clock_timestamp() - @lease::interval OR decided_at > clock_timestamp())


-- name: register
-- Writes the first watermark of a process, or the first after watermarks were lost.
-- It never lowers a value, because the database may execute a write that timed out
-- after later writes.
INSERT INTO txsvc.producers AS p (prefix, visible_before, ended_before, ceiling, passed_before, exceptions)
VALUES (@prefix, @visible_before, @ended_before, @ceiling, @passed_before, @exceptions)
ON CONFLICT (prefix) DO UPDATE
SET seen_at = clock_timestamp(),
    visible_before = greatest(p.visible_before, @visible_before),
    ended_before = greatest(p.ended_before, @ended_before),
    ceiling = greatest(p.ceiling, @ceiling),
    passed_before = CASE WHEN p.ceiling > @ceiling THEN p.passed_before ELSE @passed_before END,
    exceptions = CASE WHEN p.ceiling > @ceiling THEN p.exceptions ELSE @exceptions END;


-- name: flush
-- Writes the next watermark if one of the earlier watermarks is in the database.
-- Their ceilings tell them apart, because the watermark itself does not move while
-- an attempt holds it back.
UPDATE txsvc.producers
SET seen_at = clock_timestamp(), visible_before = @visible_before, ended_before = @ended_before,
    ceiling = @ceiling, passed_before = @passed_before, exceptions = @exceptions
WHERE prefix = @prefix AND ceiling = ANY (@earlier_ceilings);


-- name: HandOver
UPDATE txsvc.transactions SET {to_pending}
WHERE delivery = 'tracked' AND id = ANY (@ids);


-- name: handOverSince
UPDATE txsvc.transactions SET {to_pending}
WHERE delivery = 'tracked' AND id IN (
    SELECT id FROM txsvc.transactions t
    WHERE created_at >= @from AND created_at < @to AND {is_tracked_by_prefix}
    LIMIT @limit FOR UPDATE);


-- name: adoptRange
-- Hands over rows of a dead process. It skips locked rows, and rows whose first
-- lease may still last; a later call takes them.
UPDATE txsvc.transactions SET {to_pending}
WHERE delivery = 'tracked' AND id IN (
    SELECT id FROM txsvc.transactions t
    WHERE created_at >= @from AND created_at < @to AND {is_tracked_by_prefix} AND {first_lease_ended}
    LIMIT @limit FOR UPDATE SKIP LOCKED);


-- name: adoptExceptions
-- Like adoptRange, for the exceptions of the dead process's watermark.
UPDATE txsvc.transactions SET {to_pending}
WHERE delivery = 'tracked' AND id IN (
    SELECT id FROM txsvc.transactions t
    WHERE created_at = ANY (@exceptions) AND {is_tracked_by_prefix} AND {first_lease_ended}
    LIMIT @limit FOR UPDATE SKIP LOCKED);


-- name: forget
-- Keeps processes whose rows still have to be adopted, because without their
-- process these rows would count as visible.
DELETE FROM txsvc.producers p
WHERE seen_at < clock_timestamp() - @retention::interval AND prefix <> @own_prefix
    AND NOT EXISTS (SELECT FROM txsvc.transactions t WHERE {awaits_watermark(t, p)});
