package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
)

// Inspection describes the server, and the service's role on it.
type Inspection struct {
	Version   string            // such as "18.1"
	Number    int               // such as 180001
	Settings  map[string]string // the settings that inspectServer names
	Role      string
	Superuser bool
	// The lowest limit on connections of the server, the database and the role;
	// 0: a pooler is in between.
	ConnectionLimit   int
	Pool              int      // connections that this process may open
	Missing           []string // privileges that the role lacks in the schema txsvc, such as "UPDATE on transactions"
	Surplus           []string // tables that the service only reads, and that the role can change without owning them
	Publishers        []string // roles that can publish here because they are members of txsvc_publisher
	BlockedPublishers []string // roles that may call txsvc.publish, and not the function behind it
	Passive           string   // why a replica stays passive here; empty: it does not
	ClockAhead        time.Duration
	HidesLog          bool // the server does not say how much of its write-ahead log is on the disk
}

const inspectServer = `SELECT
		current_setting('server_version'), current_setting('server_version_num')::int, current_user::text,
		current_setting('is_superuser')::bool,
		(SELECT json_object_agg(name, current_setting(name)) FROM unnest(ARRAY['fsync', 'full_page_writes',
			'synchronous_commit', 'synchronous_standby_names', 'server_encoding']) AS name)`

// inspectRights lists the privileges that migrations.Grants gives to the
// service's role, and that this role lacks. The service only reads views, API
// keys, the bindings of publishers, and goose's tables of migrations.
const inspectRights = `WITH needed AS (
		SELECT c.oid, c.relname AS name, c.relkind = 'S' AS sequence, unnest(CASE
			WHEN c.relkind = 'S' THEN ARRAY['USAGE', 'UPDATE']
			WHEN c.relkind = 'v' OR c.relname LIKE 'migrations%'
				OR c.relname IN ('api_keys', 'publishers') THEN ARRAY['SELECT']
			ELSE ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE'] END) AS privilege
		FROM pg_class c WHERE c.relnamespace = to_regnamespace('txsvc')
			AND c.relkind IN ('r', 'p', 'v', 'S') AND c.relname NOT LIKE 'migrations%seq'
			AND c.relname <> 'pending_roles')
	SELECT 'USAGE on the schema txsvc' WHERE NOT has_schema_privilege(to_regnamespace('txsvc')::oid, 'USAGE')
	UNION ALL
	SELECT privilege || ' on ' || name FROM needed
		WHERE NOT CASE WHEN sequence THEN has_sequence_privilege(oid, privilege)
			ELSE has_table_privilege(oid, privilege) END
	UNION ALL
	SELECT 'EXECUTE on ' || p.proname
	FROM pg_proc p
	WHERE p.pronamespace = to_regnamespace('txsvc') AND NOT has_function_privilege(p.oid, 'EXECUTE')
	ORDER BY 1`

// inspectSurplus returns the fields Surplus, Publishers and Hindered. From
// PostgreSQL 16 on, the creator of a role is its member, but without the
// options that let it use the role's rights.
const inspectSurplus = `SELECT
	ARRAY(SELECT relname::text FROM pg_class
		WHERE relnamespace = to_regnamespace('txsvc') AND relname IN ('api_keys', 'publishers', 'migrations_core')
		AND has_table_privilege(oid, 'INSERT, UPDATE, DELETE, TRUNCATE') AND NOT pg_has_role(relowner, 'USAGE')
		ORDER BY 1),
	ARRAY(SELECT DISTINCT pg_get_userbyid(m.member)::text FROM pg_auth_members m
		WHERE m.roleid = to_regrole('txsvc_publisher')
			AND NOT to_jsonb(m) @> '{"inherit_option": false, "set_option": false}'
			AND EXISTS (SELECT FROM pg_proc p WHERE p.pronamespace = to_regnamespace('txsvc') AND p.proname = 'publish'
				AND has_function_privilege(m.roleid, p.oid, 'EXECUTE')
				AND has_schema_privilege(m.roleid, p.pronamespace, 'USAGE'))
		ORDER BY 1),
	ARRAY(SELECT DISTINCT pg_get_userbyid(a.grantee)::text FROM pg_proc p, aclexplode(p.proacl) a, pg_proc behind
		WHERE p.pronamespace = to_regnamespace('txsvc') AND p.proname = 'publish' AND a.grantee <> 0
			AND behind.pronamespace = p.pronamespace
			AND behind.proname IN ('publish_as', 'schedule', 'schedule_as', 'cancel', 'cancel_as')
			AND NOT has_function_privilege(a.grantee, behind.oid, 'EXECUTE')
		ORDER BY 1)`

// Inspect reads the server's version, settings and clock, and the role's
// privileges. It changes nothing.
func (db *DB) Inspect(ctx context.Context) (*Inspection, error) {
	i := &Inspection{Pool: int(db.pool.Config().MaxConns) + sessions.ConnsOutsidePool}
	err := db.pool.QueryRow(ctx, inspectServer).Scan(&i.Version, &i.Number, &i.Role, &i.Superuser, &i.Settings)
	if err != nil {
		return nil, err
	}

	if why, ok := errors.AsType[*txn.Error](db.pool.WhyPassive(ctx)); ok {
		i.Passive = why.Detail
	}
	i.ConnectionLimit = int(db.pool.Limit())

	_, err = db.pool.Exec(ctx, `SELECT pg_current_wal_flush_lsn(), pg_current_wal_insert_lsn()`)
	i.HidesLog = err != nil

	askedAt := time.Now()
	var now time.Time
	if err := db.pool.QueryRow(ctx, `SELECT clock_timestamp()`).Scan(&now); err != nil {
		return nil, fmt.Errorf("reading the database's clock: %w", err)
	}
	i.ClockAhead = now.Sub(askedAt.Add(time.Since(askedAt) / 2))

	rows, err := db.pool.Query(ctx, inspectRights)
	if err == nil {
		i.Missing, err = pgx.CollectRows(rows, pgx.RowTo[string])
	}
	if err == nil {
		err = db.pool.QueryRow(ctx, inspectSurplus).Scan(&i.Surplus, &i.Publishers, &i.BlockedPublishers)
	}
	if err != nil && !sessions.IsDenied(err) { // ReadHealth names the hidden catalogs
		return nil, fmt.Errorf("reading the role's rights: %w", err)
	}

	return i, nil
}
