package migrations

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pressly/goose/v3/database"
)

// A dump can leave out rows, rights, owners or whole objects. Up repairs what
// it can, and names the way out of the rest. The service itself writes the rows
// that it needs, such as the key of cursors.

// WayOut says what to do about a schema that cannot be repaired.
const WayOut = "restore the whole schema txsvc again, with its rows (pg_dump without --table and --section); " +
	"or, if the rows are not needed, run DROP SCHEMA txsvc CASCADE, txsvc migrate up and txsvc migrate grants"

// repair runs before the migrations of a set. It does nothing unless the user
// owns the set's version table.
func repair(ctx context.Context, db *sql.DB, set Set, notify func(string)) error {
	if owner, err := otherOwner(ctx, db, set); err != nil || owner != "" {
		return err
	}

	if err := restoreVersionTable(ctx, db, set, notify); err != nil {
		return fmt.Errorf("restoring the list of the %s migrations: %w", set, err)
	}
	if _, err := db.ExecContext(ctx, revokePublicExecute); err != nil {
		return fmt.Errorf("restoring the rights on functions: %w", err)
	}

	return nil
}

// revokePublicExecute repairs a restore without rights (--no-acl), after which
// PostgreSQL's default lets everybody call txsvc.publish. The functions that
// end in _as stay open, because they check the caller's right on txsvc.publish.
const revokePublicExecute = `DO $$
DECLARE
	own regprocedure;
BEGIN
	IF EXISTS (SELECT FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace AND proname = 'publish'
			AND proacl IS NULL AND pg_has_role(proowner, 'usage')) THEN
		FOR own IN SELECT oid FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace
				AND proname NOT IN ('publish_as', 'schedule_as', 'cancel_as')
				AND (prosecdef OR proname IN ('publish', 'grant_publish')) LOOP
			EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', own);
		END LOOP;
		RAISE WARNING 'the database was restored without rights: it needs txsvc migrate grants, and txsvc.grant_publish for each role that publishes';
	END IF;
END $$`

// otherOwner returns the owner of the set's version table if the user does not
// have that role's rights, and "" otherwise.
func otherOwner(ctx context.Context, db *sql.DB, set Set) (owner string, err error) {
	const query = `SELECT coalesce((SELECT relowner::regrole::text FROM pg_class
		WHERE relnamespace = 'txsvc'::regnamespace AND 'txsvc.' || relname = $1
			AND NOT pg_has_role(relowner, 'usage')), '')`

	err = db.QueryRowContext(ctx, query, set.table()).Scan(&owner)
	return owner, err
}

// restoreVersionTable fills a version table that a dump of the schema alone has
// left empty, or has left out. It also raises the table's sequence, which a
// copy of the rows alone leaves behind.
func restoreVersionTable(ctx context.Context, db *sql.DB, set Set, notify func(string)) error {
	has, err := existingObjects(ctx, db)
	if err != nil {
		return err
	}

	// Without the example's version table, tables with the example's names
	// belong to the user.
	hasCoreTables := set == Core && has["txsvc.transactions"]
	if !has[set.table()] && !hasCoreTables {
		return nil
	}

	applied, err := appliedVersions(ctx, db, set)
	if err != nil {
		return err
	}
	steps, err := stepsOf(set)
	if err != nil {
		return err
	}
	store, err := database.NewStore(database.DialectPostgres, set.table())
	if err != nil {
		return err
	}

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	if !has[set.table()] {
		if err := store.CreateVersionTable(ctx, tx); err != nil {
			return err
		}
	}

	//nolint:gosec // the table's name is not user input
	_, err = tx.ExecContext(ctx, `SELECT setval(s, n)
		FROM CAST(pg_get_serial_sequence($1, 'id') AS regclass) AS s, (SELECT max(id) AS n FROM `+set.table()+`) AS h
		WHERE n > coalesce(pg_sequence_last_value(s), 0)`, set.table())
	if err != nil {
		return err
	}

	// goose writes the row of version 0 first, so the list is lost without it.
	if !applied[0] {
		version := reachedVersion(steps, has)
		for _, s := range append([]step{{}}, steps...) {
			if s.version <= version && !applied[s.version] {
				if err := store.Insert(ctx, tx, database.InsertRequest{Version: s.version}); err != nil {
					return err
				}
			}
		}

		notify(fmt.Sprintf("the list of %s migrations was missing, as after a dump of the schema alone; "+
			"the tables are those of version %d", set, version))
	}

	return tx.Commit()
}

// Lacking returns the tables, functions and keys that the database should have
// after its applied core migrations, and does not. It changes nothing.
func Lacking(ctx context.Context, url string) ([]string, error) {
	db, err := open(url, "", func(string) {})
	if err != nil {
		return nil, err
	}
	defer db.Close()

	return missingObjects(ctx, db)
}

func missingObjects(ctx context.Context, db *sql.DB) ([]string, error) {
	steps, err := stepsOf(Core)
	if err != nil {
		return nil, err
	}
	applied, err := appliedVersions(ctx, db, Core)
	if err != nil || len(applied) == 0 {
		return nil, err
	}

	// A newer program may have dropped objects.
	newestApplied := slices.Max(slices.Collect(maps.Keys(applied)))
	if newestApplied > steps[len(steps)-1].version {
		return nil, nil
	}

	has, err := existingObjects(ctx, db)
	if err != nil {
		return nil, err
	}

	needed := slices.Sorted(maps.Keys(requiredObjects(steps, applied)))
	return slices.DeleteFunc(needed, func(name string) bool { return has[name] }), nil
}

// explainFailure checks the schema after the migrations of a set, which ended with
// failure or nil. It returns an error with the way out if a restore is the
// likely cause.
func explainFailure(ctx context.Context, db *sql.DB, set Set, failure error) error {
	if hasCode(failure, insufficientPrivilege) {
		if found, _ := describeMisowned(ctx, db); found != "" {
			return fmt.Errorf("%w; %s: %s", failure, found, OwnersWayOut)
		}
	}

	if failure != nil {
		if owner, _ := otherOwner(ctx, db, set); owner != "" {
			return fmt.Errorf("%w; the tables belong to the role %s, as after a restore with --no-owner: "+
				"migrate as that role, or restore as the role that migrates", failure, owner)
		}
	}

	if set != Core {
		return failure
	}

	names, err := missingObjects(ctx, db)
	if len(names) > 0 {
		return fmt.Errorf("the database lacks %s, as after a partial restore: %s", strings.Join(names, ", "), WayOut)
	}

	if hasCode(failure, duplicateTable, duplicateColumn, duplicateFunction, duplicateObject) {
		return fmt.Errorf("%w; the tables are newer than the list of migrations, as after a restore of older rows: "+
			"run DELETE FROM %s WHERE true, and migrate again", failure, set.table())
	}

	if failure != nil {
		return failure
	}
	return err
}
