package residue

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
)

// object is a row of one of PostgreSQL's catalogs.
type object struct{ catalog, oid uint32 }

// storedCode describes all code in the database except PostgreSQL's own and the
// service's, whose functions leave nothing.
type storedCode struct {
	sources  map[Residue][]object // by what they leave themselves
	mentions map[string][]object  // by the words in their text
}

// selectCode returns objects with a language and a text. The arguments of a trigger
// count as compiled code, because they can name a table for a function in C.
//
// Expressions are parse trees, which name functions by OID. They are returned only
// if they call a built-in function that matches $1, and then count like a function
// in an unknown language.
//
// So does a volatile function in C that SQL can call, because the scan cannot know
// what it does. The libraries in $2 are exempt.
const selectCode = `WITH calls AS MATERIALIZED (
		SELECT ':(funcid|opfuncid) (' || string_agg(oid::text, '|') || ') ' AS lasting
		FROM pg_catalog.pg_proc WHERE oid < 16384 AND proname ~ $1),
	functions AS (
		SELECT p.tableoid AS catalog, p.oid, l.lanname, p.prosrc, p.prosqlbody, p.proargdefaults,
			l.lanname = 'c' AND p.provolatile = 'v' AND regexp_replace(p.probin, '.*/', '') <> ALL ($2::text[])
				AND 'internal'::regtype <> ALL (p.proargtypes::oid[]::regtype[])
				AND p.prorettype::regtype <> ALL ('{internal, language_handler}'::regtype[])
				AND p.oid NOT IN (SELECT lanvalidator FROM pg_catalog.pg_language) AS is_opaque
		FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_language l ON l.oid = p.prolang
		WHERE p.oid >= 16384 AND p.pronamespace IS DISTINCT FROM to_regnamespace('txsvc')),
	trees (catalog, oid, tree) AS (
		SELECT catalog, oid, concat(prosqlbody::text, proargdefaults::text) FROM functions
		UNION ALL SELECT tableoid, oid, ev_action::text || ev_qual::text FROM pg_catalog.pg_rewrite WHERE oid >= 16384
		UNION ALL SELECT tableoid, oid, adbin::text FROM pg_catalog.pg_attrdef WHERE oid >= 16384
		UNION ALL SELECT tableoid, oid, conbin::text FROM pg_catalog.pg_constraint WHERE oid >= 16384
		UNION ALL SELECT tableoid, oid, concat(polqual::text, polwithcheck::text) FROM pg_catalog.pg_policy
		UNION ALL SELECT tableoid, oid, tgqual::text FROM pg_catalog.pg_trigger WHERE oid >= 16384
		UNION ALL SELECT 'pg_class'::regclass::oid, indrelid, concat(indexprs::text, indpred::text)
			FROM pg_catalog.pg_index WHERE indexrelid >= 16384
		UNION ALL SELECT tableoid, oid, typdefaultbin::text FROM pg_catalog.pg_type WHERE oid >= 16384)
	SELECT catalog, oid, CASE WHEN is_opaque THEN '' ELSE lanname::text END, prosrc FROM functions
	UNION ALL SELECT tableoid, oid, 'c', replace(encode(tgargs, 'escape'), chr(92) || '000', ' ')
		FROM pg_catalog.pg_trigger WHERE tgnargs > 0
	UNION ALL SELECT catalog, oid, '', '' FROM trees, calls WHERE tree ~ lasting`

// statelessLibraries come with PostgreSQL, and leave nothing in a session. Many
// tables use them in defaults and triggers.
var statelessLibraries = []string{"uuid-ossp", "pgcrypto", "moddatetime", "insert_username", "autoinc", "tcn", "lo"}

func readCode(ctx context.Context, db *postgres.DB) (*storedCode, error) {
	type definition struct {
		object
		language, body string
	}

	all, err := postgres.Collect(ctx, db, func(row pgx.CollectableRow) (d definition, err error) {
		err = row.Scan(&d.catalog, &d.oid, &d.language, &d.body)
		return d, err
	}, selectCode, stateNames+"|"+anyNames, statelessLibraries)
	if err != nil {
		return nil, err
	}

	code := &storedCode{sources: make(map[Residue][]object), mentions: make(map[string][]object)}
	for _, d := range all {
		residue := bodyLeaves(d.language, d.body)
		code.sources[residue] = append(code.sources[residue], d.object)

		mentioned := words(d.body)
		slices.Sort(mentioned)
		for _, word := range slices.Compact(mentioned) {
			code.mentions[word] = append(code.mentions[word], d.object)
		}
	}

	return code, nil
}

// selectReaching finds all objects whose use can run the code of the given objects.
// It goes from an object to:
//
//  1. the objects that depend on it, such as a function's triggers or a table's
//     views, but not foreign keys, whose checks run no code of the other table;
//  2. the object that it is part of, such as a trigger's table;
//  3. the parents of a table;
//  4. the tables whose changes cascade to a table.
//
// It returns their names. An event trigger is named by the commands that fire it.
// The name is empty for an object that SQL can use without naming it: the service's
// tables, casts, operators, and whatever else is not listed here.
const selectReaching = `WITH RECURSIVE reaching (catalog, oid) AS (
		SELECT * FROM unnest($1::oid[], $2::oid[])
		UNION
		SELECT next.* FROM reaching r, LATERAL (
			SELECT d.classid, d.objid FROM pg_catalog.pg_depend d
			WHERE d.refclassid = r.catalog AND d.refobjid = r.oid AND NOT EXISTS (
				SELECT FROM pg_catalog.pg_constraint k
				WHERE k.tableoid = d.classid AND k.oid = d.objid AND k.contype = 'f')
			UNION ALL
			SELECT d.refclassid, d.refobjid FROM pg_catalog.pg_depend d
			WHERE d.classid = r.catalog AND d.objid = r.oid AND d.deptype IN ('a', 'i')
				AND d.refclassid IN ('pg_class'::regclass, 'pg_type'::regclass, 'pg_constraint'::regclass)
			UNION ALL
			SELECT r.catalog, i.inhparent FROM pg_catalog.pg_inherits i
			WHERE r.catalog = 'pg_class'::regclass AND i.inhrelid = r.oid
			UNION ALL
			SELECT r.catalog, k.confrelid FROM pg_catalog.pg_constraint k
			WHERE r.catalog = 'pg_class'::regclass AND k.conrelid = r.oid
				AND (k.confupdtype IN ('c', 'n', 'd') OR k.confdeltype IN ('c', 'n', 'd'))
			OFFSET 0) AS next)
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
		WHEN r.catalog = 'pg_event_trigger'::regclass
			THEN '{alter, comment, drop, grant, import, refresh, reindex, revoke, security}'
		WHEN r.catalog = ANY ('{pg_attrdef, pg_constraint, pg_policy, pg_publication_rel, pg_rewrite,
			pg_statistic_ext, pg_trigger, pg_foreign_data_wrapper, pg_foreign_server, pg_user_mapping}'::regclass[])
			THEN '{}'
		ELSE ARRAY[''] END)
	FROM reaching r`

// namesReaching returns the names through which SQL can run the objects' code; see
// selectReaching.
func namesReaching(ctx context.Context, db *postgres.DB, objects []object) ([]string, error) {
	catalogs := make([]uint32, len(objects))
	oids := make([]uint32, len(objects))
	for i, o := range objects {
		catalogs[i] = o.catalog
		oids[i] = o.oid
	}

	return postgres.CollectFixed(ctx, db, pgx.RowTo[string], selectReaching, catalogs, oids)
}

const selectDblink = `SELECT coalesce((SELECT format('%I.%I()', n.nspname, p.proname)
	FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
	WHERE p.proname = 'dblink_get_connections' AND p.pronargs = 0 LIMIT 1), '')`
