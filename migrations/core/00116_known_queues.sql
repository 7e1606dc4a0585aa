-- +goose Up
-- The queues that a topic had when a replica last saw any. Name servers forget
-- the topics of a broker that is down, so a replica that starts then reads this
-- table to choose queues for the outbox. Unlike txsvc.topic_queues, it follows
-- every change by itself.
CREATE TABLE txsvc.known_queues (
    topic       text COLLATE "C" PRIMARY KEY,
    -- In the form broker:id, sorted by broker and then by id.
    queues      text[] NOT NULL,
    -- The list of Java producers, in their order, and the topic's
    -- orderTopicConf. Both are empty unless a selector is java_hash.
    java_queues text[] NOT NULL,
    java_order  text NOT NULL
);
