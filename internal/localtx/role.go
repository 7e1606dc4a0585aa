package localtx

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A local transaction can take another role with SET LOCAL ROLE, usually for
// row-level security. That role has no rights on the service's tables, so the
// service has to write its row with its own role. This takes more round trips,
// and a function can change the role where no text shows it. So the service
// learns it: a run that lacks a right is repeated with task.Task.MayChangeRole,
// and if the role has changed in that run, all later transactions of the kind
// run this way from the start.

var errRole = errors.New("permission denied, perhaps because the local transaction has changed its role")

// lacksRight reports whether PostgreSQL has refused access to an object. A
// refusal by a row security policy has the same SQLSTATE.
func lacksRight(e *pgconn.PgError) bool { return e.Code == "42501" && e.Routine == "aclcheck_error" }

const (
	// leaveRole switches to the session's default role, and returns the role before
	// and after. It sets the role for the session, and so also undoes a SET ROLE
	// without LOCAL.
	leaveRole = `SELECT pg_catalog.current_setting('role'), pg_catalog.set_config('role', NULL, false)`
	// leaveRolePooled switches to the role that a pooler gives its sessions.
	leaveRolePooled = `SELECT pg_catalog.current_setting('role'), pg_catalog.set_config('role', $1, true)`

	takeRole = `SELECT pg_catalog.set_config('role', $1, true)`
)

// useOwnRole returns to the service's role. It needs its own round trip,
// because PostgreSQL checks rights when it prepares the statements of the next
// one.
func (r *run) useOwnRole(ctx context.Context) error {
	if !r.task.MayChangeRole {
		return nil
	}

	sql, args := leaveRole, []any(nil)
	if r.session.Pooled() {
		sql, args = leaveRolePooled, []any{r.session.PooledRole()}
	}

	r.enter(phaseRow)
	var taken, own string
	if err := r.conn.QueryRow(ctx, sql, args...).Scan(&taken, &own); err != nil {
		return err
	}

	if taken != own {
		r.role = taken
		r.runner.roles.Store(r.attempt.Kind.Name, true)
	}

	return nil
}

// queueRole takes the local transaction's role again, so that deferred triggers
// do not run with the service's rights.
func (r *run) queueRole(queries *pgx.Batch) {
	if r.role != "" {
		queries.Queue(takeRole, r.role)
	}
}

// readRole reads the reply to the statement of queueRole.
func (r *run) readRole(results pgx.BatchResults) (err error) {
	if r.role != "" {
		_, err = results.Exec()
	}
	return err
}
