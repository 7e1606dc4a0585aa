-- The tables of this example. Load clients/inbox/inbox.sql first.

-- Messages that could not be dealt with, and later ones of the same key, which must not overtake them. They are dealt with
-- again, in this order, when their cause is mended.
create table inbox_aside (
    place          bigint generated always as identity primary key,
    consumer_group text not null,
    tx_id          text not null, -- the message's TX_ID, which other messages may have too
    shard_key      text not null, -- the message's SHARDING_KEY
    body           bytea not null,
    reason         text not null,
    aside_at       timestamptz not null default now()
);
create index on inbox_aside (consumer_group, shard_key, place);

-- What this consumer makes of orders. Your tables take its place.
create table turnover (
    customer    text primary key,
    orders      bigint not null,
    total_minor bigint not null check (total_minor <= 1000000),
    last_order  text not null
);
