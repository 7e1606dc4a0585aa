-- The statements that begin and end a batch, by changing the topic's batch lease in
-- txsvc.sending. routes.go describes the arrays of a batch lease.


-- name: markSending
-- Stores which messages the process is about to send, and until when a broker may
-- execute the requests. It does nothing if the token has changed since the
-- process read the messages.
UPDATE txsvc.sending
SET batch = batch + 1, sender = @token, until = clock_timestamp() + @lease::interval,
    seqs = @seqs, routes = @routes, brokers = @brokers, queues = @queues,
    selectors = @selectors, reasons = @reasons
WHERE {is_batch_lease_of(@topic)} AND coalesce(sender, '') = @observed_token;


-- name: endSending
-- Makes those topics idle whose tokens are still among @tokens. The new token
-- stops each process that has read messages before.
UPDATE txsvc.sending
SET sender = gen_random_uuid(),
    seqs = NULL, routes = NULL, brokers = NULL, queues = NULL,
    selectors = NULL, reasons = NULL
WHERE sender = ANY (@tokens)
    AND ctid = ANY (ARRAY(
        SELECT (SELECT ctid FROM {batch_lease_of(t.name)}) FROM unnest(@topics::text[]) AS t (name)
    ));


-- name: selectAbandoned
-- Locks and returns the topic's batch lease if it has ended.
SELECT sender, seqs, routes, brokers, queues, selectors, reasons
FROM txsvc.sending
WHERE topic = @topic AND NOT {is_idle} AND until < clock_timestamp()
FOR UPDATE SKIP LOCKED;
