create table inbox (tx_id text primary key); -- the transactions that the consumer has handled
create table handled (n bigint generated always as identity, shard_key text, body bytea); -- your tables take its place
