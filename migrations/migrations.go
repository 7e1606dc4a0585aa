// Package migrations holds the database schema as embedded, sequential SQL
// files, and applies them.
//
// There are two sets: core is what the service needs, in the schema txsvc;
// example holds the tables of the shipped kinds, in the schema public, and
// serves for first steps. Each has its own version table.
//
// Each SQL function has its source in the directory functions, from which make
// generate writes migrations. The generated file schema.sql shows the result of
// all core migrations.
package migrations

import (
	"context"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"io/fs"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
)

//go:embed core/*.sql example/*.sql
var files embed.FS

// Set names one set of migrations.
type Set string

// The sets.
const (
	Core    Set = "core"
	Example Set = "example"
)

// Status is one migration and whether it is applied.
type Status struct {
	Set     Set
	Version int64
	File    string
	Applied bool
}

// Up applies the missing migrations of the sets. If several processes call it
// at once, one works and the others wait. Up waits only briefly for a table's
// lock, because other sessions queue behind it. It tries again for two minutes,
// and then returns an error that names the lock's holders. After a dump and
// restore, Up repairs what it can, or names the way out.
//
// If a missing migration changes what replicas use, Up returns a [*ReplicaError]
// while one is running. Applications can keep publishing.
//
// All objects in the schema txsvc belong to its owner afterwards, also if a
// superuser or a member of that role migrates.
func Up(ctx context.Context, url string, sets ...Set) error {
	return UpTelling(ctx, url, func(string) {}, sets...)
}

// UpTelling is like Up, and calls notify with each reason for waiting and each
// warning of a migration.
func UpTelling(ctx context.Context, url string, notify func(string), sets ...Set) error {
	return withOwner(ctx, url, notify, func(as logins) error {
		if err := checkEncoding(ctx, as.owner); err != nil {
			return err
		}
		if err := removeSchemaFromPath(ctx, as.user); err != nil {
			return err
		}

		for _, set := range sets {
			if err := applySet(ctx, as, set, notify); err != nil {
				return err
			}
		}

		// The user may have created the example's version table.
		if err := transferToOwner(ctx, as.user, notify); err != nil {
			return err
		}
		if found, _ := describeMisowned(ctx, as.user); found != "" {
			notify(found + ": " + OwnersWayOut)
		}

		_, err := as.owner.ExecContext(ctx, restrictExampleVersions+";"+grantToPublishers)
		return err
	})
}

// applySet applies the missing migrations of one set.
func applySet(ctx context.Context, as logins, set Set, notify func(string)) error {
	db := as.of(set)
	isSubscriber, err := prepareSubscriber(ctx, as, set, notify)
	if err != nil {
		return fmt.Errorf("preparing a logical subscriber for the %s migrations: %w", set, err)
	}
	if err := repair(ctx, db, set, notify); err != nil {
		return err
	}

	err = refuseReplicas(ctx, as, set, notify)
	if _, isRunning := errors.AsType[*ReplicaError](err); isRunning {
		return err
	}
	if err == nil {
		err = markWithoutPublishers(ctx, db, set)
	}
	if err == nil && isSubscriber {
		if err := followPublisher(ctx, as, set, notify); err != nil {
			return fmt.Errorf("applying the %s migrations: %w", set, err)
		}
	}
	if err == nil {
		err = applyMissing(ctx, as, set, notify)
	}
	if err := explainFailure(ctx, db, set, err); err != nil {
		return fmt.Errorf("applying the %s migrations: %w", set, err)
	}

	return nil
}

// grantToPublishers lets each role that may call txsvc.publish also schedule and
// cancel, and call the functions behind these, whatever PUBLIC may do.
const grantToPublishers = `DO $$
DECLARE
	publisher regrole;
	call      regprocedure;
BEGIN
	FOR publisher, call IN SELECT DISTINCT a.grantee, other.oid FROM pg_proc p, aclexplode(p.proacl) a, pg_proc other
			WHERE p.pronamespace = 'txsvc'::regnamespace AND p.proname = 'publish' AND a.grantee <> 0
				AND pg_has_role(p.proowner, 'usage') AND other.pronamespace = p.pronamespace
				AND other.proname IN ('publish_as', 'schedule', 'schedule_as', 'cancel', 'cancel_as') LOOP
		EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', call, publisher);
	END LOOP;
END $$`

// restrictExampleVersions keeps the service's role from changing the version table
// of the example set. Default privileges would allow that if the table is
// created after txsvc migrate grants.
const restrictExampleVersions = `DO $$
DECLARE
	writer regrole;
BEGIN
	FOR writer IN SELECT a.grantee FROM pg_class c, aclexplode(c.relacl) a
			WHERE c.oid = to_regclass('txsvc.migrations_example') AND pg_has_role(c.relowner, 'usage')
				AND a.privilege_type = 'DELETE' AND a.grantee NOT IN (0, c.relowner) LOOP
		EXECUTE format('REVOKE INSERT, UPDATE, DELETE ON txsvc.migrations_example FROM %s', writer);
	END LOOP;
END $$`

// errEncoding refuses SQL_ASCII. With it, PostgreSQL does not convert text, so
// other clients can store bytes that are not UTF-8, and Unicode escapes in JSON
// fail.
var errEncoding = errors.New("the database's encoding is SQL_ASCII, " +
	"with which PostgreSQL cannot interpret the characters of a text: " +
	"create the database with ENCODING 'UTF8' TEMPLATE template0")

// checkEncoding refuses a database with the encoding SQL_ASCII, unless it
// already has the service's tables.
func checkEncoding(ctx context.Context, db *sql.DB) error {
	const query = `SELECT current_setting('server_encoding') = 'SQL_ASCII'
		AND to_regclass('txsvc.transactions') IS NULL`

	var unsuitable bool
	if err := db.QueryRowContext(ctx, query).Scan(&unsuitable); err != nil {
		return fmt.Errorf("reading the database's encoding: %w", err)
	}
	if unsuitable {
		return errEncoding
	}

	return nil
}

// Down reverts the newest applied migration of the set, and calls notify with the
// reason when it waits. The data of dropped tables and columns is lost.
// Down refuses a migration that has no Down section.
func Down(ctx context.Context, url string, notify func(string), set Set) error {
	return withOwner(ctx, url, notify, func(as logins) error {
		db := as.of(set)
		provider, err := newProvider(db, set)
		if err != nil {
			return err
		}

		if err := repair(ctx, db, set, notify); err != nil {
			return err
		}

		last, err := lastApplied(ctx, provider, set)
		if err != nil {
			return err
		}
		if !last.hasDown {
			return fmt.Errorf("%s migration %d cannot be undone: to go back, restore the database "+
				"from a backup of before the upgrade; see docs/operations.md#going-back", set, last.version)
		}

		err = retryOnLockTimeout(ctx, as.user, notify, func() error {
			_, err := provider.Down(ctx)
			return err
		})
		if err != nil {
			return fmt.Errorf("rolling back a %s migration: %w", set, err)
		}

		return nil
	})
}

// lastApplied returns the newest applied migration of a set.
func lastApplied(ctx context.Context, provider *goose.Provider, set Set) (step, error) {
	version, err := provider.GetDBVersion(ctx)
	if err != nil {
		return step{}, fmt.Errorf("reading the status of the %s migrations: %w", set, err)
	}
	if version == 0 {
		return step{}, fmt.Errorf("no %s migration is applied", set)
	}

	steps, err := stepsOf(set)
	if err != nil {
		return step{}, err
	}
	for _, s := range steps {
		if s.version == version {
			return s, nil
		}
	}

	return step{}, fmt.Errorf("%s migration %d is newer than this program: undo it with the program that has applied it",
		set, version)
}

// List returns all migrations of the sets, oldest first. It changes nothing, so
// it needs only the right to read.
func List(ctx context.Context, url string, sets ...Set) ([]Status, error) {
	list, err := listAs(ctx, url, "", sets)
	if !hasCode(err, insufficientPrivilege) {
		return list, err
	}

	// A member of the owner may not inherit its rights.
	db, openErr := open(url, "", func(string) {})
	if openErr != nil {
		return nil, openErr
	}
	defer db.Close()

	if o, _ := findOwner(ctx, db); o.canSwitch {
		return listAs(ctx, url, o.name, sets)
	}
	return nil, err
}

func listAs(ctx context.Context, url, role string, sets []Set) ([]Status, error) {
	db, err := open(url, role, func(string) {})
	if err != nil {
		return nil, err
	}
	defer db.Close()

	var list []Status
	for _, set := range sets {
		applied, err := appliedVersions(ctx, db, set)
		if err != nil {
			return nil, fmt.Errorf("reading the status of the %s migrations: %w", set, err)
		}

		provider, err := newProvider(db, set)
		if err != nil {
			return nil, err
		}

		for _, source := range provider.ListSources() {
			list = append(list, Status{
				Set:     set,
				Version: source.Version,
				File:    source.Path,
				Applied: applied[source.Version],
			})
		}
	}

	return list, nil
}

func appliedVersions(ctx context.Context, db *sql.DB, set Set) (map[int64]bool, error) {
	var exists bool
	err := db.QueryRowContext(ctx, `SELECT to_regclass($1) IS NOT NULL`, set.table()).Scan(&exists)
	if err != nil || !exists {
		return nil, err
	}

	//nolint:gosec // the table's name is not user input
	rows, err := db.QueryContext(ctx, `SELECT version_id FROM `+set.table()+` WHERE is_applied`)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	applied := make(map[int64]bool)
	for rows.Next() {
		var version int64
		if err := rows.Scan(&version); err != nil {
			return nil, err
		}
		applied[version] = true
	}

	return applied, rows.Err()
}

// table returns the name of the set's version table, in which goose records the
// applied migrations.
func (s Set) table() string { return "txsvc.migrations_" + string(s) }

func newProvider(db *sql.DB, set Set, options ...goose.ProviderOption) (*goose.Provider, error) {
	sub, err := fs.Sub(files, string(set))
	if err != nil {
		return nil, err
	}

	store, err := database.NewStore(database.DialectPostgres, set.table())
	if err != nil {
		return nil, err
	}

	options = append(options, goose.WithStore(store), goose.WithDisableGlobalRegistry(true))
	provider, err := goose.NewProvider("", db, sub, options...)
	if err != nil {
		return nil, fmt.Errorf("reading the %s migrations: %w", set, err)
	}

	return provider, nil
}
