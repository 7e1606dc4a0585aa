package residue

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Behind a pooler, a session also serves other clients, and the pooler may have set
// it up, for example with PgBouncer's connect_query. RESET ALL would remove those
// settings for everybody. So the service saves the settings before a transaction that
// can leave residue, and restores them after COMMIT. The pooler lends the session
// until the round trip ends.

const (
	// restoreRole comes first, because another role may lack the right to call
	// restoreSettings.
	restoreRole     = `SELECT set_config('role', nullif(current_setting('txsvc.saved_role', true), ''), false)`
	restoreSettings = `SELECT txsvc.restore_settings()`

	unlockAll = `SELECT pg_advisory_unlock_all()`
)

// pooledRemovals has the statements after a transaction, by what it can leave.
var pooledRemovals = map[Residue][]string{
	State: {restoreRole, restoreSettings, unlockAll},
	Any:   {restoreRole, restoreSettings, unlockAll, `UNLISTEN *`, `CLOSE ALL`, discardTemp},
}

// Save returns the statement that saves a pooled session's settings, or "" if the
// transaction needs none. It has to run before the transaction begins.
func (r *Reset) Save() string {
	if r.residue == None || !r.session.Pooled() {
		return ""
	}

	// The names consist of letters, digits, underscores and dots.
	return fmt.Sprintf(`SELECT txsvc.save_settings(%t, '{%s}')`, r.residue == Any, strings.Join(r.scan.settings, ","))
}

// release returns the connection to the pool. A transaction that has relied on an
// outdated scan may have waited for its session until after their replacement.
func (r *Reset) release(conn *pgxpool.Conn) {
	conn.Release()

	if r.scan.missedCode.Load() {
		r.unnoticed.suspect()
	}
}

// rollbackPooled ends a failed transaction. ROLLBACK restores the settings, but
// keeps the locks of the session.
func (r *Reset) rollbackPooled(ctx context.Context, conn *pgx.Conn) {
	if conn.PgConn().TxStatus() == 'I' { // the pooler has already taken the session back
		return
	}

	ctx, cancel := context.WithTimeout(ctx, r.db.Timing().HangGrace)
	defer cancel()

	if _, err := conn.PgConn().Exec(ctx, `ROLLBACK; `+unlockAll).ReadAll(); err != nil {
		_ = conn.Close(ctx)
	}
}
