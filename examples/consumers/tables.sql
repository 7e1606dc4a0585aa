create table handled (n bigint generated always as identity, shard_key text, body bytea); -- your tables take its place
