package postgres

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// The reasons why the database cannot be used. Their texts are safe to show to
// anybody.
var (
	ErrNoTables = errors.New(sessions.OldSchema)

	errNoAnswer     = errors.New("the database does not answer")
	errNoLogin      = errors.New("the database refuses the user's login")
	errNoDatabase   = errors.New("the server has no such database")
	errParameter    = errors.New("the database refuses a parameter of its URL; txsvc doctor names it")
	errNoPermission = errors.New("the database does not let the service's user change its tables")
)

// queryTables reads no rows, but its FOR UPDATE fails without write permission
// or on a read-only server. It names the newest function and tables of the
// schema, so it also fails if a migration is missing.
const queryTables = `SELECT seq, fingerprint, path FROM txsvc.transactions
	WHERE 'txsvc.refuse_missing_result()'::regprocedure IS NOT NULL AND 'txsvc.audit'::regclass IS NOT NULL
		AND 'txsvc.tenants'::regclass IS NOT NULL AND 'txsvc.prepared_holds'::regclass IS NOT NULL
		AND 'txsvc.publish_as'::regproc IS NOT NULL AND 'txsvc.flush'::regproc IS NOT NULL
		AND (NULL::txsvc.brokers).run_changed AND 'txsvc.schedule_as'::regproc IS NOT NULL
		AND 'txsvc.revision'::regproc IS NOT NULL AND 'txsvc.declare_topic'::regproc IS NOT NULL
		AND 'txsvc.readable_settings'::regproc IS NOT NULL AND 'txsvc.receipts'::regclass IS NOT NULL
		AND 'txsvc.dead_letters'::regclass IS NOT NULL
		LIMIT 0 FOR UPDATE`

// Check returns an error unless the database answers, has the service's tables,
// and lets the service write to them. The text of the error contains no address
// and no secret.
func (db *DB) Check(ctx context.Context) error {
	_, err := db.pool.Exec(ctx, queryTables)
	if err == nil {
		return nil
	}

	if serviceErr, ok := errors.AsType[*txn.Error](err); ok {
		return errors.New(serviceErr.Detail)
	}

	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
		return errNoAnswer
	case strings.HasPrefix(pgErr.Code, "28"):
		return errNoLogin
	case pgErr.Code == "3D000":
		return errNoDatabase
	case pgurl.RefusesParameter(pgErr):
		return errParameter
	case TablesMissing(pgErr):
		return ErrNoTables
	case sessions.IsReadOnly(pgErr):
		return sessions.ErrReadOnly
	case pgErr.Code == "42501":
		return errNoPermission
	default:
		return errNoAnswer
	}
}

// TablesMissing reports whether a statement failed because the service's
// schema, or a table, column or function in it, does not exist.
func TablesMissing(e *pgconn.PgError) bool {
	isUndefined := e.Code == "42P01" || e.Code == "42703" || e.Code == "3F000" || e.Code == "42883"
	return isUndefined && strings.Contains(e.Message, "txsvc")
}

// Refuses reports whether the database has answered with an error, and not
// because a statement was cancelled or the server stops.
func Refuses(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && !strings.HasPrefix(e.Code, "57")
}

// queryPublish looks for functions that the owner of their caller may not run.
const queryPublish = `SELECT EXISTS (SELECT FROM pg_catalog.pg_proc caller, pg_catalog.pg_proc called
	WHERE caller.proname IN ('publish_as', 'schedule_as', 'cancel_as') AND caller.pronamespace = to_regnamespace('txsvc')
		AND called.proname IN ('admit', 'apply_binding', 'check_message', 'claim_id', 'fingerprint', 'has_plain_fields',
			'is_own_message', 'is_plain_call', 'is_utf8', 'may_publish', 'needs_claim', 'reuse_id', 'trace_context')
		AND called.pronamespace = caller.pronamespace
		AND NOT has_function_privilege(caller.proowner, called.oid, 'EXECUTE'))`

// IsPublishBroken reports whether txsvc.publish fails because its functions have
// different owners. It is false if the query fails.
func (db *DB) IsPublishBroken(ctx context.Context) bool {
	broken, _ := Value[bool](ctx, db, queryPublish)
	return broken
}
