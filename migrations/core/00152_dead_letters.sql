-- +goose Up
-- An index of the brokers' dead-letter queues, which a broker can neither search nor
-- mark. It has no bodies, and a row stays only while the broker has its message.
CREATE TABLE txsvc.dead_letter_queues (
    consumer_group text COLLATE "C" NOT NULL,
    broker         text COLLATE "C" NOT NULL,
    first_offset   bigint NOT NULL, -- only the letters from this offset on are valid
    end_offset     bigint NOT NULL, -- and only those before this one
    last_at        timestamptz,     -- dead_at of the last letter; it changes if the broker loses that letter
    missing_since  timestamptz,     -- since when name servers do not list the broker
    PRIMARY KEY (consumer_group, broker)
);

CREATE TABLE txsvc.dead_letters (
    consumer_group text COLLATE "C" NOT NULL,
    broker         text COLLATE "C" NOT NULL,
    queue_offset   bigint NOT NULL,
    dead_at        timestamptz NOT NULL,      -- when the broker stored it
    topic          text COLLATE "C" NOT NULL,
    message_id     text COLLATE "C" NOT NULL,
    transaction_id text COLLATE "C" NOT NULL, -- empty without a transaction, as are the next two
    tenant         text NOT NULL,
    kind           text NOT NULL,
    tag            text NOT NULL,
    keys           text[] NOT NULL,
    tries          integer NOT NULL,
    replayed_at    timestamptz,
    PRIMARY KEY (consumer_group, broker, queue_offset)
);

CREATE INDEX dead_letters_by_time ON txsvc.dead_letters (dead_at);

-- A role that got its rights by hand has no default privileges. The service has to
-- write the tables, and pg_dump fails unless its role can read them.
-- +goose StatementBegin
DO $$
DECLARE
    grantee text;
    rights text;
BEGIN
    FOR grantee, rights IN SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                CASE a.privilege_type WHEN 'UPDATE' THEN 'SELECT, INSERT, UPDATE, DELETE' ELSE 'SELECT' END
            FROM pg_class c, aclexplode(c.relacl) AS a
            WHERE c.oid = 'txsvc.brokers'::regclass AND a.privilege_type IN ('SELECT', 'UPDATE') AND a.grantee <> c.relowner LOOP
        EXECUTE format('GRANT %s ON txsvc.dead_letter_queues, txsvc.dead_letters TO %s', rights, grantee);
    END LOOP;
END $$;
-- +goose StatementEnd

-- +goose Down
DROP TABLE txsvc.dead_letters, txsvc.dead_letter_queues;
