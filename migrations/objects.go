package migrations

import (
	"context"
	"database/sql"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"sync"

	"github.com/pressly/goose/v3"
)

// step is what one migration does to the list of objects, as far as its text
// shows it. An object is a table, sequence, view, index or function, such as
// "txsvc.audit", or a column, such as "txsvc.transactions.tenant".
type step struct {
	version   int64
	changes   []change
	isGuarded bool // see guardedMark
	hasDown   bool
}

type change struct {
	object   string
	removes  bool
	optional bool // the service is correct without it: an index that only makes it faster
	hasRows  bool // a removed table or column, which logical replication finds by its name
}

var (
	statementPattern = regexp.MustCompile(`(?ims)^(?:CREATE|ALTER) [^;]*|\bDROP [^;]*`)
	createPattern    = regexp.MustCompile(`(?i)^CREATE (?:OR REPLACE )?(?:UNLOGGED )?` +
		`(?:TABLE|SEQUENCE|VIEW|FUNCTION) (?:IF NOT EXISTS )?(\w+\.\w+)`)
	indexPattern = regexp.MustCompile(`(?i)^CREATE (UNIQUE )?INDEX (?:CONCURRENTLY )?` +
		`(?:IF NOT EXISTS )?(\w+) ON (\w+)\.`)
	addColumnPattern     = regexp.MustCompile(`(?i)\bADD COLUMN (?:IF NOT EXISTS )?(\w+)`)
	renamePattern        = regexp.MustCompile(`(?i)^ALTER (\w+) (IF EXISTS )?(\w+)\.(\w+) RENAME TO (\w+)`)
	removeColumnPattern  = regexp.MustCompile(`(?i)\b(?:DROP|RENAME) COLUMN (?:IF EXISTS )?(\w+)`)
	removePattern        = regexp.MustCompile(`(?i)^DROP (TABLE )?`)
	dropKeyPattern       = regexp.MustCompile(`(?is)^ALTER TABLE (\w+\.\w+) .*\bDROP CONSTRAINT (?:IF EXISTS )?\w+_pkey\b`)
	qualifiedNamePattern = regexp.MustCompile(`\b(?:txsvc|public)\.\w+`)
	commentPattern       = regexp.MustCompile(`--.*`)
)

// cachedSteps has the result of readSteps for each set, because parsing takes longer
// than most migrations.
var cachedSteps = map[Set]func() ([]step, error){
	Core:    sync.OnceValues(func() ([]step, error) { return readSteps(Core) }),
	Example: sync.OnceValues(func() ([]step, error) { return readSteps(Example) }),
}

// stepsOf returns the migrations of a set, oldest first. Callers must not
// change them.
func stepsOf(set Set) ([]step, error) {
	if steps, ok := cachedSteps[set]; ok {
		return steps()
	}

	return readSteps(set)
}

func readSteps(set Set) ([]step, error) {
	paths, err := fs.Glob(files, string(set)+"/*.sql")
	if err != nil {
		return nil, err
	}

	steps := make([]step, len(paths))
	for i, path := range paths {
		text, err := files.ReadFile(path)
		if err == nil {
			steps[i].version, err = goose.NumericComponent(path)
		}
		if err != nil {
			return nil, fmt.Errorf("reading %s: %w", path, err)
		}

		up, _, hasDown := strings.Cut(string(text), "-- +goose Down")
		steps[i].hasDown = hasDown
		steps[i].isGuarded = strings.Contains(up, guardedMark)
		for _, s := range statementPattern.FindAllString(commentPattern.ReplaceAllString(up, ""), -1) {
			steps[i].changes = append(steps[i].changes, changesOf(s)...)
		}
	}

	return steps, nil
}

// changesOf returns the objects that one statement creates or removes.
func changesOf(s string) (changes []change) {
	if m := createPattern.FindStringSubmatch(s); m != nil {
		if strings.Contains(s, "PRIMARY KEY") { // a restore adds primary keys last
			return []change{{object: m[1]}, {object: m[1] + "_pkey"}}
		}
		return []change{{object: m[1]}}
	}

	if m := dropKeyPattern.FindStringSubmatch(s); m != nil {
		return []change{{object: m[1] + "_pkey", removes: true}}
	}

	if m := indexPattern.FindStringSubmatch(s); m != nil {
		return []change{{object: m[3] + "." + m[2], optional: m[1] == ""}}
	}

	if m := renamePattern.FindStringSubmatch(s); m != nil {
		return []change{
			{object: m[3] + "." + m[4], removes: true, hasRows: strings.EqualFold(m[1], "TABLE")},
			{object: m[3] + "." + m[5], optional: m[2] != ""},
		}
	}

	if m := removePattern.FindStringSubmatch(s); m != nil {
		for _, name := range qualifiedNamePattern.FindAllString(s, -1) {
			changes = append(changes, change{object: name, removes: true, hasRows: m[1] != ""},
				change{object: name + "_pkey", removes: true})
		}
		return changes
	}

	for _, m := range removeColumnPattern.FindAllStringSubmatch(s, -1) {
		changes = append(changes, change{object: qualifiedNamePattern.FindString(s) + "." + m[1], removes: true, hasRows: true})
	}

	// A column exists if its table does, so no column is required.
	for _, m := range addColumnPattern.FindAllStringSubmatch(s, -1) {
		changes = append(changes, change{object: qualifiedNamePattern.FindString(s) + "." + m[1], optional: true})
	}

	return changes
}

// existingObjects returns the objects that the database has in the schemas of
// the migrations.
func existingObjects(ctx context.Context, db *sql.DB) (map[string]bool, error) {
	const query = `SELECT coalesce(string_agg(nspname || '.' || name, ' '), '') FROM pg_namespace n, LATERAL (
			SELECT relname::text FROM pg_class WHERE relnamespace = n.oid
			UNION SELECT proname::text FROM pg_proc WHERE pronamespace = n.oid
			UNION SELECT relname || '.' || attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
				WHERE relnamespace = n.oid AND nspname = 'txsvc'
		) AS object (name) WHERE nspname IN ('txsvc', 'public')`

	var names string
	if err := db.QueryRowContext(ctx, query).Scan(&names); err != nil {
		return nil, fmt.Errorf("reading the objects of the database: %w", err)
	}

	has := make(map[string]bool)
	for name := range strings.FieldsSeq(names) {
		has[name] = true
	}

	return has, nil
}

// reachedVersion returns the version of the newest migration that has introduced one
// of the objects, or 0. A later migration that introduces none may have been
// applied, too, so it has to be safe to repeat.
func reachedVersion(steps []step, has map[string]bool) (version int64) {
	seen := make(map[string]bool)
	for _, s := range steps {
		for _, c := range s.changes {
			if c.removes || seen[c.object] {
				continue
			}

			seen[c.object] = true
			if has[c.object] {
				version = s.version
			}
		}
	}

	return version
}

// requiredObjects returns the objects that have to be there after the applied
// migrations.
func requiredObjects(steps []step, applied map[int64]bool) map[string]bool {
	needs := make(map[string]bool)
	for _, s := range steps {
		for _, c := range s.changes {
			switch {
			case c.removes:
				// Even if the migration is not applied: without a transaction,
				// it may have run in part.
				delete(needs, c.object)
			case applied[s.version] && !c.optional:
				needs[c.object] = true
			}
		}
	}

	return needs
}
