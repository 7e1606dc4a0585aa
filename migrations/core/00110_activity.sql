-- +goose Up
-- The counts of the last day, for the console. Each replica adds its own. A name is an outcome like committed or
-- failed:broker_unavailable, or a bucket of the time from commit to visible, like visible:50 for up to 50 ms.
CREATE TABLE txsvc.activity (
    minute timestamptz NOT NULL,
    name   text NOT NULL,
    count  bigint NOT NULL,
    PRIMARY KEY (minute, name)
);

-- The messages that waited for their delivery. A minute has a row only if they changed, so an idle service writes nothing.
CREATE TABLE txsvc.backlog (
    minute       timestamptz PRIMARY KEY,
    peak         bigint NOT NULL,     -- the most messages that waited in the minute
    peak_age     interval NOT NULL,   -- the highest age of one of them
    waiting      bigint NOT NULL,     -- the last count; of messages that are stuck, it holds until the next row
    oldest_since timestamptz NOT NULL -- when the oldest message of the last count was committed
);
