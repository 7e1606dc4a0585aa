package published

import (
	"context"

	"github.com/txsvc/txsvc/internal/postgres"
)

// vacuum does not shorten the table's file, because that would lock out publishers.
const vacuum = `VACUUM (SKIP_LOCKED, TRUNCATE false, INDEX_CLEANUP true, PARALLEL 0) txsvc.published`

const mayVacuum = `SELECT CASE
		WHEN current_setting('server_version_num')::int >= 170000 THEN has_table_privilege(oid, 'MAINTAIN')
		ELSE pg_has_role(relowner, 'USAGE') END
	FROM pg_class WHERE oid = 'txsvc.published'::regclass`

// VacuumPublished frees the space of sent messages. It does nothing if the role
// lacks the right, if another vacuum is running, or beside an old snapshot.
func (m *Messages) VacuumPublished(ctx context.Context) error {
	if m.db.Floors().IsVacuumBlocked {
		return nil
	}

	allowed, err := postgres.Value[bool](ctx, m.db, mayVacuum)
	if err == nil && allowed {
		err = m.db.ExecLong(ctx, vacuum)
	}
	return postgres.Wrap(err, "vacuuming published messages")
}
