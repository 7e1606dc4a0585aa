package migrations

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"sync"
)

// The service's schema must stay out of users' search paths, or their
// unqualified tables would be created in it. A user with the same name as the
// schema has it in the path through "$user", so migrations remove "$user" from
// that user's default path in this database. Package localtx sets the path of
// the service's own sessions.

// StraysError means that the service's schema contains objects of the user. Up
// refuses to continue, because it would take the schema out of the search path,
// and unqualified names would no longer find them.
type StraysError struct {
	Moves []string // the statements that move them to the schema public
}

// Error tells the user which statements move the objects.
func (e *StraysError) Error() string {
	return "the schema txsvc is reserved for the service, but contains other objects: run\n  " +
		strings.Join(e.Moves, ";\n  ") +
		";\nand migrate again"
}

// MoveStrays moves the objects of a [StraysError] to the schema public, and
// returns the statements that it ran.
func MoveStrays(ctx context.Context, url string) (moves []string, err error) {
	err = withMigrationLock(ctx, url, func(string) {}, func(db *sql.DB) error {
		moves, err = strayMoves(ctx, db)
		if err != nil {
			return err
		}

		for _, move := range moves {
			if _, err := db.ExecContext(ctx, move); err != nil {
				return fmt.Errorf("%s: %w", move, err)
			}
		}
		return nil
	})

	return moves, err
}

// removeSchemaFromPath removes "$user" from the user's default path, if it
// stands for the service's schema.
func removeSchemaFromPath(ctx context.Context, db *sql.DB) error {
	path, inPath, err := pathWithoutUser(ctx, db)
	if err != nil || !inPath {
		return err
	}

	moves, err := strayMoves(ctx, db)
	if err != nil {
		return err
	}
	if len(moves) > 0 {
		return &StraysError{moves}
	}

	const formatAlter = `SELECT format('ALTER ROLE CURRENT_USER IN DATABASE %I SET search_path = %s',
		current_database(), $1::text)`

	var alter string
	err = db.QueryRowContext(ctx, formatAlter, path).Scan(&alter)
	if err == nil {
		_, err = db.ExecContext(ctx, alter)
	}
	if err != nil {
		return fmt.Errorf("taking the schema txsvc out of the user's search path: %w", err)
	}

	return nil
}

// pathWithoutUser returns the session's search path without "$user", and
// whether "$user" stood for the service's schema. It leaves a path from the URL
// alone, because that was chosen on purpose.
func pathWithoutUser(ctx context.Context, db *sql.DB) (path string, inPath bool, err error) {
	const query = `SELECT
			coalesce(string_agg(m[1], ', ' ORDER BY n) FILTER (WHERE m[1] NOT IN ('"$user"', '$user')), ''''''),
			current_user = 'txsvc' AND bool_or(m[1] IN ('"$user"', '$user'))
				AND (SELECT source <> 'client' FROM pg_settings WHERE name = 'search_path')
		FROM regexp_matches(current_setting('search_path'), '("(?:[^"]|"")*"|[^,"\s]+)', 'g')
			WITH ORDINALITY AS element (m, n)`

	err = db.QueryRowContext(ctx, query).Scan(&path, &inPath)
	if hasCode(err, insufficientPrivilege) { // without pg_settings, the path may be from the URL
		return "", false, nil
	}
	if err != nil {
		return "", false, fmt.Errorf("reading the search path: %w", err)
	}

	return path, inPath, nil
}

// selectMoves returns a statement for each object in the service's schema whose
// name is not in $1. Owned sequences, row types, array types and members of
// extensions move together with their owners.
const selectMoves = `WITH own AS (SELECT regexp_split_to_table($1, ' ') AS name),
		member AS (SELECT classid, objid FROM pg_depend WHERE deptype IN ('a', 'e', 'i'))
	SELECT format('ALTER TABLE txsvc.%I SET SCHEMA public', relname) FROM pg_class c
		WHERE relnamespace = to_regnamespace('txsvc') AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
		AND relname NOT IN (SELECT name FROM own)
		AND ('pg_class'::regclass, c.oid) NOT IN (SELECT classid, objid FROM member)
	UNION ALL
	SELECT format('ALTER ROUTINE txsvc.%I(%s) SET SCHEMA public', proname, pg_get_function_identity_arguments(p.oid))
		FROM pg_proc p
		WHERE pronamespace = to_regnamespace('txsvc') AND proname NOT IN (SELECT name FROM own)
		AND ('pg_proc'::regclass, p.oid) NOT IN (SELECT classid, objid FROM member)
	UNION ALL
	SELECT format('ALTER TYPE txsvc.%I SET SCHEMA public', typname) FROM pg_type t
		WHERE typnamespace = to_regnamespace('txsvc') AND typtype IN ('e', 'd')
		AND typname NOT IN (SELECT name FROM own)
		AND ('pg_type'::regclass, t.oid) NOT IN (SELECT classid, objid FROM member)
	UNION ALL
	SELECT format('ALTER EXTENSION %I SET SCHEMA public', extname) FROM pg_extension
		WHERE extnamespace = to_regnamespace('txsvc')`

// strayMoves returns statements that move the user's objects out of the service's
// schema.
func strayMoves(ctx context.Context, db *sql.DB) ([]string, error) {
	if _, inPath, err := pathWithoutUser(ctx, db); err != nil || !inPath {
		return nil, err
	}

	own, err := ownNames()
	if err != nil {
		return nil, err
	}

	rows, err := db.QueryContext(ctx, selectMoves, strings.Join(own, " "))
	if err != nil {
		return nil, fmt.Errorf("looking for foreign objects in the schema txsvc: %w", err)
	}
	defer rows.Close()

	var moves []string
	for rows.Next() {
		var move string
		if err := rows.Scan(&move); err != nil {
			return nil, fmt.Errorf("looking for foreign objects in the schema txsvc: %w", err)
		}
		moves = append(moves, move)
	}

	return moves, rows.Err()
}

var createdNamePattern = regexp.MustCompile(`(?i)\bCREATE (?:OR REPLACE )?(?:UNLOGGED )?` +
	`(?:TABLE|SEQUENCE|VIEW|FUNCTION|PROCEDURE|TYPE|DOMAIN) (?:IF NOT EXISTS )?txsvc\.(\w+)|\bRENAME TO (\w+)`)

// ownNames returns the names of all objects that migrations create or rename in
// the service's schema.
var ownNames = sync.OnceValues(func() ([]string, error) {
	var names []string
	for _, set := range []Set{Core, Example} {
		names = append(names, strings.TrimPrefix(set.table(), "txsvc."))
	}

	err := fs.WalkDir(files, string(Core), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		text, err := files.ReadFile(path)
		for _, m := range createdNamePattern.FindAllSubmatch(text, -1) {
			names = append(names, string(m[1])+string(m[2]))
		}
		return err
	})
	if err != nil || len(names) == 2 { // only the version tables
		return nil, errors.Join(err, errors.New("the migrations create nothing"))
	}

	return append(names, "without_publishers"), nil // see markWithoutPublishers
})
