-- +goose Up
-- A message with a trace context that RocketMQ cannot carry was parked, and held up its ordered key. It is due again, without the
-- trace context. A message without a queue stays parked, because its selector has refused it.
UPDATE txsvc.transactions SET traceparent = NULL, lease_until = clock_timestamp(), last_error = NULL, attempts = 0
    WHERE delivery = 'pending' AND lease_until = 'infinity' AND kind = 'txsvc.publish' AND broker <> ''
        AND (octet_length(traceparent) > 255 OR traceparent ~ '[^ -~]');
