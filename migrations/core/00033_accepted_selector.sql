-- +goose Up
-- The configured selector of a topic's ordered kinds. Another selector would send keys to other queues. Both columns are
-- null until a replica of this version has written them.
ALTER TABLE txsvc.topic_queues
    ADD COLUMN selector          text,
    ADD COLUMN previous_selector text; -- before the last acceptance
