package residue

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Behind a pooler, a session also serves other clients, and the pooler may have set
// it up, for example with PgBouncer's connect_query. RESET ALL would remove those
// settings for everybody. So the service saves the settings before each
// transaction, and restores them after COMMIT. The pooler lends the session until
// the round trip ends.
//
// Plain statements get this treatment too, because code that is newer than the scan
// can change settings, and the service cannot close a pooler's sessions afterwards.

const (
	saveNamedSettings = `SELECT txsvc.save_settings(resets_all => false)`
	saveAllSettings   = `SELECT txsvc.save_settings(resets_all => true)`

	// restoreRole comes first, because another role may lack the right to call
	// restoreSettings.
	restoreRole     = `SELECT set_config('role', nullif(current_setting('txsvc.saved_role', true), ''), false)`
	restoreSettings = `SELECT txsvc.restore_settings()`

	unlockAll = `SELECT pg_advisory_unlock_all()`
)

// pooledSaves and pooledRemovals have the statements before and after a transaction,
// by what the transaction can leave. The save has its own database transaction, so
// that it does not take the snapshot of the local one.
var (
	pooledSaves = map[Residue][]string{
		None:  {beginReadCommitted, saveNamedSettings, `COMMIT`},
		State: {beginReadCommitted, saveNamedSettings, `COMMIT`},
		Any:   {beginReadCommitted, saveAllSettings, `COMMIT`},
	}
	pooledRemovals = map[Residue][]string{
		None:  {restoreRole, restoreSettings},
		State: {restoreRole, restoreSettings, unlockAll},
		Any:   {restoreRole, restoreSettings, unlockAll, `UNLISTEN *`, `CLOSE ALL`, `DISCARD TEMP`},
	}
)

// Before returns the statements that must run before the transaction begins, in the
// same round trip.
func (r *Reset) Before() []string {
	if !r.session.Pooled() {
		return nil
	}
	return pooledSaves[r.residue]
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
