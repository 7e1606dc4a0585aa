-- The statements of a lease's holder. They do nothing if the lease was lost. They
-- also cover a tracked row, and make it explicitly pending.

-- macro: lease_end
-- A tracked row has no lease_until: its first lease begins at decided_at.
coalesce(lease_until, decided_at + @lease::interval)

-- macro: is_held
id = @id AND lease_epoch = @epoch AND delivery IN ('pending', 'tracked')

-- macro: to_tried
-- The assignments that end a lease after a try. The first lease of a tracked row
-- counts as a claim.
delivery = 'pending',
    attempts = CASE delivery WHEN 'tracked' THEN 1 ELSE attempts END


-- name: renew
UPDATE txsvc.transactions
SET delivery = 'pending', lease_until = clock_timestamp() + @lease::interval
WHERE {is_held} AND {lease_end} > clock_timestamp();


-- name: release
UPDATE txsvc.transactions
SET {to_outbox}, lease_until = clock_timestamp(), last_error = NULL
WHERE {is_held};


-- name: deferRow
UPDATE txsvc.transactions
SET {to_tried},
    lease_until = clock_timestamp() + @pause::interval,
    last_error = nullif(@reason, '')
WHERE {is_held};


-- name: park
WITH parked AS (
    UPDATE txsvc.transactions
    SET {to_tried}, lease_until = {parked_lease}, last_error = @reason
    WHERE {is_held}
    RETURNING id)
INSERT INTO txsvc.history (transaction_id, event, by, detail)
SELECT id, 'parked', NULL, @reason FROM parked;


-- name: giveBack
-- Ends many leases, and takes their claims out of attempts, because nothing was
-- sent. @epochs is an object by id; see "Joins" in package postgres.
UPDATE txsvc.transactions t
SET delivery = 'pending',
    attempts = greatest(t.attempts - 1, 0),
    lease_until = clock_timestamp() + @pause::interval,
    last_error = coalesce(nullif(@reason, ''), t.last_error)
WHERE t.id = ANY (@ids) AND t.lease_epoch = (@epochs::jsonb -> t.id)::bigint
    AND {unindexed(t.delivery)} IN ('pending', 'tracked');


-- name: reroute
WITH rerouted AS (
    UPDATE txsvc.transactions t
    SET {to_outbox}, lease_until = clock_timestamp(), last_error = m.cause,
        broker = m.broker, queue_id = m.queue_id, selector = m.selector, reason = m.reason
    FROM unnest(@ids::text[], @epochs::bigint[], @brokers::text[], @queue_ids::integer[], @selectors::text[],
        @reasons::text[], @causes::text[]) AS m (id, epoch, broker, queue_id, selector, reason, cause)
    WHERE t.id = m.id AND t.lease_epoch = m.epoch AND {unindexed(t.delivery)} IN ('pending', 'tracked')
    RETURNING t.id, t.last_error),
recorded AS (
    INSERT INTO txsvc.history (transaction_id, event, by, detail)
    SELECT id, 'rerouted', NULL, last_error FROM rerouted)
SELECT id FROM rerouted;


-- name: reopen
-- The new lease has no holder. It only outlasts the requests of the last holder,
-- so that the next holder can look for their results.
WITH reopened AS (
    UPDATE txsvc.transactions
    SET delivery = 'pending', delivered_at = NULL, body = coalesce(body, @body), last_error = @reason,
        lease_until = clock_timestamp() + @lease::interval, lease_epoch = lease_epoch + 1, attempts = 1
    WHERE id = @id AND uniq_key = @uniq_key AND delivery IN ('delivered', 'tracked')
    RETURNING id)
INSERT INTO txsvc.history (transaction_id, event, by, detail)
SELECT id, 'redelivered', 'checkback', @reason FROM reopened;
