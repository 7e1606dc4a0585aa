-- +goose Up
-- The queues that selectors with on_change: refuse choose from. They are the same in every replica, even in one that starts
-- while a broker is away. A row is written when a topic is first used, and only an operator changes it (txsvc route accept).
CREATE TABLE txsvc.topic_queues (
    topic       text COLLATE "C" PRIMARY KEY,
    -- In the form broker:id, sorted by broker and then by id. Selectors depend on this order.
    queues      text[] NOT NULL,
    version     bigint NOT NULL DEFAULT 1,
    accepted_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    -- Until this time, the previous list is still in use, and keys with different queues in the two lists are refused. So no
    -- two replicas send a key to different queues at the same time.
    previous    text[],
    in_use_from timestamptz NOT NULL DEFAULT clock_timestamp()
);
