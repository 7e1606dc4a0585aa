package migrations

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
)

// All objects of the service belong to one role, whoever migrates. txsvc.publish
// runs with that role's rights, and only that role's new objects get the default
// privileges of txsvc migrate grants.

// selectOwner returns the owner, and whether the user can switch to it. The owner
// is that of the schema. But if the schema's owner has only let another role
// create the tables, that role keeps them, because it would lose all its rights.
const selectOwner = `SELECT coalesce(pg_get_userbyid(id), ''),
		coalesce(pg_get_userbyid(id) <> current_user AND pg_has_role(session_user, id,
			CASE WHEN current_setting('server_version_num')::int < 160000 THEN 'member' ELSE 'set' END), false)
	FROM (SELECT (SELECT coalesce(relowner, nspowner) FROM pg_namespace n
		LEFT JOIN pg_class ON relnamespace = n.oid AND relname = 'migrations_core'
			AND NOT pg_has_role(relowner, nspowner, 'usage')
		WHERE nspname = 'txsvc')) AS owner (id)`

// owner is the role to which the service's objects belong.
type owner struct {
	name      string // empty: there is no schema yet
	canSwitch bool   // the user is another role, and may act as the owner
}

func findOwner(ctx context.Context, db *sql.DB) (o owner, err error) {
	if err := db.QueryRowContext(ctx, selectOwner).Scan(&o.name, &o.canSwitch); err != nil {
		return owner{}, fmt.Errorf("reading the owner of the schema: %w", err)
	}

	return o, nil
}

// selectMisowned returns the objects with the names $2 that do not belong to the
// role $1. Views and functions that use their owner's rights come last, so that
// they keep working at each step of the transfer. The other functions come first,
// because a backup may hold up the tables.
//
// Each transfer also grants the default privileges that the object has missed,
// except those that txsvc.restrict_service would take away.
const selectMisowned = `WITH target AS (SELECT to_regrole(quote_ident($1))::oid AS id),
	objects (turn, sort, defaults, name, full_name, owner, acl) AS (
		SELECT CASE relkind WHEN 'r' THEN 1 WHEN 'S' THEN 2 ELSE 3 END,
			CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, CASE relkind WHEN 'S' THEN 'S' ELSE 'r' END,
			regexp_replace(relname, '_(id|n)_seq$', ''), format('txsvc.%I', relname), relowner, relacl
		FROM pg_class WHERE relnamespace = to_regnamespace('txsvc') AND relkind IN ('r', 'S', 'v')
		UNION ALL
		SELECT CASE WHEN prosecdef THEN 4 ELSE 0 END, 'FUNCTION', 'f',
			proname, format('txsvc.%I(%s)', proname, pg_get_function_identity_arguments(oid)), proowner, proacl
		FROM pg_proc WHERE pronamespace = to_regnamespace('txsvc')
		UNION ALL
		SELECT 0, 'DOMAIN', 'T', typname, format('txsvc.%I', typname), typowner, typacl
		FROM pg_type WHERE typnamespace = to_regnamespace('txsvc') AND typtype = 'd')
	SELECT split_part(o.full_name, '(', 1), pg_get_userbyid(o.owner),
		pg_has_role(o.owner, 'usage') AND pg_has_role(target.id, 'usage') AND pg_has_role(target.id,
			CASE WHEN current_setting('server_version_num')::int < 160000 THEN 'member' ELSE 'set' END),
		concat(format('ALTER %s %s OWNER TO %s;', o.sort, o.full_name, target.id::regrole), (
			SELECT string_agg(format('GRANT %s ON %s %s TO %s;',
				a.privilege_type, o.sort, o.full_name, a.grantee::regrole), '')
			FROM pg_default_acl d, aclexplode(d.defaclacl) a
			WHERE d.defaclrole = target.id AND d.defaclnamespace = to_regnamespace('txsvc')
				AND d.defaclobjtype::text = o.defaults AND a.grantee <> 0
				AND a.grantee NOT IN (SELECT grantee FROM aclexplode(o.acl))
				AND (a.privilege_type = 'SELECT' OR o.sort <> 'TABLE'
					OR o.name NOT IN ('api_keys', 'publishers', 'migrations_core', 'migrations_example'))))
	FROM objects o, target
	WHERE o.owner <> target.id AND o.name = ANY (string_to_array($2, ' '))
	ORDER BY o.turn, o.full_name`

// misowned is an object of the service that does not belong to the owner.
type misowned struct {
	name, role  string
	canTransfer bool
	transfer    string // SQL that gives it to the owner
}

func findMisowned(ctx context.Context, db *sql.DB) (all []misowned, err error) {
	o, err := findOwner(ctx, db)
	if err != nil || o.name == "" {
		return nil, err
	}
	names, err := ownNames()
	if err != nil {
		return nil, err
	}

	rows, err := db.QueryContext(ctx, selectMisowned, o.name, strings.Join(names, " "))
	if err != nil {
		return nil, fmt.Errorf("reading the owners of the objects: %w", err)
	}
	defer rows.Close()

	for rows.Next() {
		var m misowned
		if err := rows.Scan(&m.name, &m.role, &m.canTransfer, &m.transfer); err != nil {
			return nil, fmt.Errorf("reading the owner of an object: %w", err)
		}
		all = append(all, m)
	}

	return all, rows.Err()
}

// transferToOwner gives the owner all objects that the user may give away. Each
// has its own transaction, so that no request can deadlock with the transfer.
func transferToOwner(ctx context.Context, db *sql.DB, notify func(string)) error {
	all, err := findMisowned(ctx, db)
	if err != nil {
		return err
	}

	limit := fmt.Sprintf("SET LOCAL lock_timeout = %d;", lockTimeout.Milliseconds())
	for _, m := range all {
		if !m.canTransfer {
			continue
		}

		err := retryOnLockTimeout(ctx, db, notify, func() error {
			_, err := db.ExecContext(ctx, limit+m.transfer)
			return err
		})
		if err != nil {
			return fmt.Errorf("giving %s to the owner of the schema: %w", m.name, err)
		}
	}

	return nil
}

// OwnersWayOut says what to do about the result of [Misowned].
const OwnersWayOut = "run txsvc migrate up as that role or as a superuser, which gives them to the owner"

// Misowned returns a sentence about the service's objects that do not belong to
// the owner of the schema, or "" if there are none. It changes nothing.
func Misowned(ctx context.Context, url string) (string, error) {
	db, err := open(url, "", func(string) {})
	if err != nil {
		return "", err
	}
	defer db.Close()

	return describeMisowned(ctx, db)
}

func describeMisowned(ctx context.Context, db *sql.DB) (string, error) {
	all, err := findMisowned(ctx, db)
	if err != nil || len(all) == 0 {
		return "", err
	}

	return fmt.Sprintf("objects such as %s belong to the role %s, and not to the owner of the schema",
		all[0].name, all[0].role), nil
}

// logins are the two roles that migrate.
type logins struct {
	user  *sql.DB
	owner *sql.DB // the same as user if that role is the owner, or cannot act as the owner
}

// of returns the handle that migrates the set. The example's tables are in the
// schema public, in which the owner may have no rights.
func (l logins) of(set Set) *sql.DB {
	if set == Example {
		return l.user
	}
	return l.owner
}

// withOwner is withMigrationLock for changes of the schema. It first gives the
// owner the objects that other roles have created.
func withOwner(ctx context.Context, url string, notify func(string), do func(logins) error) error {
	return withMigrationLock(ctx, url, notify, func(db *sql.DB) error {
		if err := transferToOwner(ctx, db, notify); err != nil {
			return err
		}

		o, err := findOwner(ctx, db)
		if err != nil {
			return err
		}
		if !o.canSwitch {
			if err := refuseSecondOwner(ctx, db, o); err != nil {
				return err
			}
			return do(logins{user: db, owner: db})
		}

		asOwner, err := open(url, o.name, notify)
		if err != nil {
			return err
		}
		defer asOwner.Close()

		return do(logins{user: db, owner: asOwner})
	})
}

// refuseSecondOwner stops a user who could migrate another role's tables, but
// only under its own name. PostgreSQL has such members from version 16 on.
func refuseSecondOwner(ctx context.Context, db *sql.DB, o owner) error {
	const query = `SELECT EXISTS (SELECT FROM pg_class
		WHERE relnamespace = 'txsvc'::regnamespace AND relname = 'migrations_core'
			AND pg_get_userbyid(relowner) <> current_user AND pg_has_role(relowner, 'usage'))`

	var onlyInherits bool
	if err := db.QueryRowContext(ctx, query).Scan(&onlyInherits); err != nil || !onlyInherits {
		return err
	}

	return fmt.Errorf("new objects would not belong to the owner of the schema: migrate as %[1]s, "+
		"or run GRANT %[1]s TO CURRENT_USER WITH SET TRUE", quoteIdentifier(o.name))
}
