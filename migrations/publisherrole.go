package migrations

import (
	"context"
	"database/sql"
)

// Migration 90 lets the server's role txsvc_publisher publish, and the migration
// publisher_role passes that right on to the role's members. In a database that
// goes through both at once, the members belong to other databases, and must get
// nothing.

// missingRoleWarning begins a warning of migration 90. It is not shown, because
// no migrated database needs the role.
const missingRoleWarning = "the role txsvc_publisher is not there"

// markWithoutPublishers leaves a mark for the migration publisher_role if nobody
// can publish in the database yet. The mark is a table, so that it outlasts a
// run that is interrupted between the two migrations.
func markWithoutPublishers(ctx context.Context, db *sql.DB, set Set) error {
	const mark = `DO $$
BEGIN
	IF to_regclass('txsvc.published') IS NULL
			AND NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace AND proname = 'publish') THEN
		CREATE TABLE IF NOT EXISTS txsvc.without_publishers ();
	END IF;
END $$`

	if set != Core {
		return nil
	}

	_, err := db.ExecContext(ctx, mark)
	return err
}
