-- macro: first_user_oid
-- PostgreSQL's own objects have lower OIDs.
16384


-- macro: is_user_function
-- The service's own functions leave nothing.
p.oid >= {first_user_oid} AND p.pronamespace IS DISTINCT FROM to_regnamespace('txsvc')


-- name: selectFunctions
-- Returns functions with a language and a text. The empty language stands for code
-- that the scan cannot read: a volatile function in C that SQL can call.
SELECT p.tableoid, p.oid,
    CASE WHEN l.lanname = 'c' AND p.provolatile = 'v'
        AND regexp_replace(p.probin, '.*/', '') <> ALL (@stateless_libraries::text[])
        AND 'internal'::regtype <> ALL (p.proargtypes::oid[]::regtype[])
        AND p.prorettype::regtype <> ALL ('{internal, language_handler}'::regtype[])
        AND p.oid NOT IN (SELECT lanvalidator FROM pg_catalog.pg_language)
    THEN '' ELSE l.lanname::text END,
    p.prosrc
FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_language l ON l.oid = p.prolang
WHERE {is_user_function};


-- name: selectOtherCode
-- Returns the code outside of functions' texts, in the form of selectFunctions.
WITH lasting_calls AS MATERIALIZED (
    -- Expressions are parse trees, which name functions by OID. This pattern finds
    -- the calls of the built-in functions that match @lasting_names.
    SELECT ':(funcid|opfuncid) (' || string_agg(oid::text, '|') || ') ' AS pattern
    FROM pg_catalog.pg_proc WHERE oid < {first_user_oid} AND proname ~ @lasting_names),

trees (catalog, oid, tree) AS (
    SELECT tableoid, oid, concat(prosqlbody::text, proargdefaults::text)
        FROM pg_catalog.pg_proc p WHERE {is_user_function}
    UNION ALL SELECT tableoid, oid, ev_action::text || ev_qual::text
        FROM pg_catalog.pg_rewrite WHERE oid >= {first_user_oid}
    UNION ALL SELECT tableoid, oid, adbin::text FROM pg_catalog.pg_attrdef WHERE oid >= {first_user_oid}
    UNION ALL SELECT tableoid, oid, conbin::text FROM pg_catalog.pg_constraint WHERE oid >= {first_user_oid}
    UNION ALL SELECT tableoid, oid, concat(polqual::text, polwithcheck::text) FROM pg_catalog.pg_policy
    UNION ALL SELECT tableoid, oid, tgqual::text FROM pg_catalog.pg_trigger WHERE oid >= {first_user_oid}
    UNION ALL SELECT 'pg_class'::regclass::oid, indrelid, concat(indexprs::text, indpred::text)
        FROM pg_catalog.pg_index WHERE indexrelid >= {first_user_oid}
    UNION ALL SELECT tableoid, oid, typdefaultbin::text FROM pg_catalog.pg_type WHERE oid >= {first_user_oid})

-- The arguments of a trigger count as compiled code, because they can name a table
-- for a function in C.
SELECT tableoid, oid, 'c', replace(encode(tgargs, 'escape'), chr(92) || '000', ' ')
FROM pg_catalog.pg_trigger WHERE tgnargs > 0
UNION ALL
SELECT catalog, oid, '', '' FROM trees, lasting_calls WHERE tree ~ pattern;


-- name: selectReaching
-- Returns the names of all objects whose use can run the code of the given objects.
WITH RECURSIVE reaching (catalog, oid) AS (
    SELECT * FROM unnest(@catalogs::oid[], @oids::oid[])
    UNION
    SELECT next.* FROM reaching r, LATERAL (
        -- The objects that depend on the object, such as a function's triggers or a
        -- table's views. The checks of a foreign key run no code of the other table.
        SELECT d.classid, d.objid FROM pg_catalog.pg_depend d
        WHERE d.refclassid = r.catalog AND d.refobjid = r.oid AND NOT EXISTS (
            SELECT FROM pg_catalog.pg_constraint k
            WHERE k.tableoid = d.classid AND k.oid = d.objid AND k.contype = 'f')
        UNION ALL
        -- The object that it is part of, such as a trigger's table.
        SELECT d.refclassid, d.refobjid FROM pg_catalog.pg_depend d
        WHERE d.classid = r.catalog AND d.objid = r.oid AND d.deptype IN ('a', 'i')
            AND d.refclassid IN ('pg_class'::regclass, 'pg_type'::regclass, 'pg_constraint'::regclass)
        UNION ALL
        -- The parents of a table.
        SELECT r.catalog, i.inhparent FROM pg_catalog.pg_inherits i
        WHERE r.catalog = 'pg_class'::regclass AND i.inhrelid = r.oid
        UNION ALL
        -- The tables whose changes cascade to a table.
        SELECT r.catalog, k.confrelid FROM pg_catalog.pg_constraint k
        WHERE r.catalog = 'pg_class'::regclass AND k.conrelid = r.oid
            AND (k.confupdtype IN ('c', 'n', 'd') OR k.confdeltype IN ('c', 'n', 'd'))
        {planned_alone}) AS next)

-- The name is empty for an object that SQL can use without naming it: the service's
-- tables, casts, operators, and whatever else is not listed here.
SELECT DISTINCT unnest(CASE
    WHEN r.catalog = 'pg_proc'::regclass THEN ARRAY(
        SELECT p.proname::text FROM pg_catalog.pg_proc p
        WHERE p.oid = r.oid AND NOT pg_is_other_temp_schema(p.pronamespace))
    WHEN r.catalog = 'pg_type'::regclass THEN ARRAY(
        SELECT t.typname::text FROM pg_catalog.pg_type t
        WHERE t.oid = r.oid AND NOT pg_is_other_temp_schema(t.typnamespace))
    WHEN r.catalog = 'pg_class'::regclass THEN ARRAY(
        SELECT CASE WHEN c.relnamespace = to_regnamespace('txsvc') THEN '' ELSE c.relname::text END
        FROM pg_catalog.pg_class c
        WHERE c.oid = r.oid AND c.relkind NOT IN ('i', 'I', 't') AND NOT pg_is_other_temp_schema(c.relnamespace))
    -- An event trigger is named by the commands that fire it.
    WHEN r.catalog = 'pg_event_trigger'::regclass
        THEN '{alter, comment, drop, grant, import, refresh, reindex, revoke, security}'
    WHEN r.catalog = ANY ('{pg_attrdef, pg_constraint, pg_policy, pg_publication_rel, pg_rewrite,
        pg_statistic_ext, pg_trigger, pg_foreign_data_wrapper, pg_foreign_server, pg_user_mapping}'::regclass[])
        THEN '{}'
    ELSE ARRAY[''] END)
FROM reaching r;
