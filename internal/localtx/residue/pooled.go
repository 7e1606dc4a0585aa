package residue

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Behind a pooler, a session also serves other clients, and the pooler may have set
// it up, for example with PgBouncer's connect_query. RESET ALL would remove those
// settings for everybody. So the service saves the settings when a
// transaction begins, and restores them after COMMIT. The pooler lends the session
// until the round trip ends.
//
// Plain statements get this treatment too, because code that is newer than the scan
// can change settings, and the service cannot close a pooler's sessions afterwards.

const (
	// restoreRole comes first, because another role may lack the right to call
	// restoreSettings.
	restoreRole     = `SELECT set_config('role', nullif(current_setting('txsvc.saved_role', true), ''), false)`
	restoreSettings = `SELECT txsvc.restore_settings()`

	unlockAll = `SELECT pg_advisory_unlock_all()`
)

// pooledRemovals has the statements after a transaction, by what it can leave.
var pooledRemovals = map[Residue][]string{
	None:  {restoreRole, restoreSettings},
	State: {restoreRole, restoreSettings, unlockAll},
	Any:   {restoreRole, restoreSettings, unlockAll, `UNLISTEN *`, `CLOSE ALL`, `DISCARD TEMP`},
}

// Save returns the function call that saves a pooled session's settings. It has to
// run before the transaction changes any setting, even with SET LOCAL. A direct
// session needs no such call.
func (r *Reset) Save() string {
	if r.residue == Any {
		return `txsvc.save_settings(resets_all => true)`
	}
	return `txsvc.save_settings(resets_all => false)`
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
