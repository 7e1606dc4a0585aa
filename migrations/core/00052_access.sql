-- +goose Up
-- API keys that are not in a file: their hashes and rights. If kinds or topics is null, the key may use all of them.
CREATE TABLE txsvc.api_keys (
    hash       text COLLATE "C" PRIMARY KEY, -- SHA-256 of the key, in hexadecimal digits
    name       text NOT NULL,
    scopes     text[] NOT NULL,
    kinds      text[],
    topics     text[],
    tenant     text,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    expires_at timestamptz -- null: never
);

-- Audit records of all requests that need the scope operate. A record is inserted before the action, and gets the outcome
-- after it. If the process ends in between, the outcome stays 'begun', and the action may have been done.
CREATE TABLE txsvc.audit (
    id         bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    at         timestamptz NOT NULL DEFAULT clock_timestamp(),
    request_id text NOT NULL,
    principal  text, -- null: the service has no keys
    tenant     text, -- the principal's tenant
    remote     text NOT NULL,
    action     text NOT NULL, -- method and path
    target     text,          -- the id in the path
    filter     jsonb,         -- which transactions the action is about, if not a single one
    reason     text,
    outcome    text NOT NULL, -- begun, done, refused, failed
    status     integer        -- of the answer
);
