-- +goose Up
-- pg_dump fails unless its role can read every table and sequence, and a role that got
-- its rights by hand has no default privileges. So a role that reads all objects of a
-- release gets those of the next release. If the role reads only some tables of a
-- release, an administrator has chosen them, and the role gets nothing more.
-- +goose StatementBegin
DO $$
DECLARE
    releases CONSTANT text[] := ARRAY[
        '{migrations_core,migrations_core_id_seq,transactions,line,topic_queues,retention}', -- schema 20
        '{producers,visible,api_keys,audit,audit_id_seq,history,history_n_seq,cursor_key,prepared}', -- 61
        '{retired_brokers,tenants,topics,senders,published}', -- 101
        '{brokers,losses,flushes,held_lines,publishers,activity,backlog}', -- 110
        '{known_queues}']; -- 116
    reader  record;
    objects record;
BEGIN
    FOR reader IN SELECT a.grantee AS id, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS name
            FROM pg_class c, aclexplode(c.relacl) AS a
            WHERE c.relnamespace = 'txsvc'::regnamespace AND a.privilege_type = 'SELECT' AND a.grantee <> c.relowner
            GROUP BY a.grantee LOOP
        FOR release IN 1 .. cardinality(releases) LOOP
            SELECT string_agg(c.oid::regclass::text, ', ') AS names,
                    bool_and(has_table_privilege(reader.id, c.oid, 'SELECT')) AS reads_all,
                    bool_or(has_table_privilege(reader.id, c.oid, 'SELECT')) AS reads_any
                INTO objects FROM pg_class c
                WHERE c.relnamespace = 'txsvc'::regnamespace AND c.relname = ANY (releases[release]::name[]);
            CONTINUE WHEN objects.reads_all;
            EXIT WHEN objects.reads_any OR release = 1;

            EXECUTE format('GRANT SELECT ON %s TO %s', objects.names, reader.name);
        END LOOP;

        -- Each of these two objects extends an older one, and has the same readers.
        IF has_table_privilege(reader.id, 'txsvc.senders', 'SELECT') THEN
            EXECUTE format('GRANT SELECT ON txsvc.sending TO %s', reader.name);
        END IF;
        IF has_table_privilege(reader.id, 'txsvc.line', 'SELECT') THEN
            EXECUTE format('GRANT SELECT ON txsvc.revivals TO %s', reader.name);
        END IF;
    END LOOP;
END $$;
-- +goose StatementEnd
