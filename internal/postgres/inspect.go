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
	// The role has the rights of the owner of the schema txsvc.
	OwnsSchema bool
	// The lowest limit on connections of the server, the database and the role;
	// 0: a pooler is in between.
	ConnectionLimit   int
	Pool              int      // connections that this process may open
	Missing           []string // privileges that the role lacks in the schema txsvc, such as "UPDATE on transactions"
	Surplus           []string // tables that the service only reads, and that the role can change without owning them
	BlockedPublishers []string // roles that may call txsvc.publish, and not the function behind it
	Passive           string   // why a replica stays passive here; empty: it does not
	ClockAhead        time.Duration
	HidesLog          bool // the server does not say how much of its write-ahead log is on the disk
}

const inspectServer = `SELECT
		current_setting('server_version'), current_setting('server_version_num')::int, current_user::text,
		current_setting('is_superuser')::bool,
		EXISTS (SELECT FROM pg_namespace WHERE nspname = 'txsvc' AND pg_has_role(nspowner, 'USAGE')),
		(SELECT json_object_agg(name, current_setting(name)) FROM unnest(ARRAY['fsync', 'full_page_writes',
			'synchronous_commit', 'synchronous_standby_names', 'server_encoding']) AS name)`

var (
	inspectRights  = statements.Get("inspectRights")
	inspectSurplus = statements.Get("inspectSurplus")
)

// Inspect reads the server's version, settings and clock, and the role's
// privileges. It changes nothing.
func (db *DB) Inspect(ctx context.Context) (*Inspection, error) {
	i := &Inspection{Pool: int(db.pool.Config().MaxConns) + sessions.ConnsOutsidePool}
	err := db.pool.QueryRow(ctx, inspectServer).
		Scan(&i.Version, &i.Number, &i.Role, &i.Superuser, &i.OwnsSchema, &i.Settings)
	if err != nil {
		return nil, err
	}

	if why, ok := errors.AsType[*txn.Error](db.pool.WhyPassive(ctx)); ok && why.Detail != sessions.OldSchema {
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
		err = db.pool.QueryRow(ctx, inspectSurplus).Scan(&i.Surplus, &i.BlockedPublishers)
	}
	if err != nil && !sessions.IsDenied(err) { // ReadHealth names the hidden catalogs
		return nil, fmt.Errorf("reading the role's rights: %w", err)
	}

	return i, nil
}
