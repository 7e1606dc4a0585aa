package migrations_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// toolRules say what tools replace in a script, even inside quotes and comments.
var toolRules = map[string]*regexp.Regexp{
	"knex.raw, PDO":                   regexp.MustCompile(`\?`),
	"SQLAlchemy's text, Alembic":      regexp.MustCompile(`[^:\w]:\w+`),
	"psycopg, Django's schema editor": regexp.MustCompile(`%`),
	"Flyway, Liquibase, MyBatis":      regexp.MustCompile(`[$#]\{`),
	"Jinja, Go's templates":           regexp.MustCompile(`\{[{%#]`),
	"escapes of string literals":      regexp.MustCompile(`\\`),
}

// No tool finds something to replace in a file that users load. The jar for
// Spring only puts quotes around these files.
func TestShippedFilesHaveNoPlaceholders(t *testing.T) {
	t.Parallel()

	for _, pattern := range []string{schemaFile, "../clients/inbox/*.sql", "../examples/*/*.sql"} {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("%s: got no files (%v)", pattern, err)
		}

		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for tool, rule := range toolRules {
				if found := rule.Find(text); found != nil {
					t.Errorf("%s: got %q, want nothing that is replaced by %s", file, found, tool)
				}
			}
		}
	}
}

// schema.sql gives the schema of the migrations, however a tool sends it.
func TestSchemaFileLoadsThroughTools(t *testing.T) {
	t.Parallel()

	migrated := stacktest.NewDatabase(t)
	up(t, migrated, migrations.Core)
	want := withoutViewQueries(dumpSchema(t, migrated))

	file := readSchemaFile(t)
	replaced := file
	for _, rule := range toolRules {
		replaced = rule.ReplaceAllString(replaced, "replaced")
	}

	for name, queries := range map[string][]string{
		"with placeholders replaced":         {replaced},
		"split outside single quotes":        splitAtSemicolons(file),
		"where a backslash escapes a string": {"SET standard_conforming_strings = off", file},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			url := stacktest.NewDatabase(t)
			conn := connect(t, url)
			for _, query := range queries {
				if err := conn.PgConn().Exec(t.Context(), query).Close(); err != nil {
					t.Fatalf("%.80s: %v", strings.TrimSpace(query), err)
				}
			}

			if diff := cmp.Diff(want, withoutViewQueries(dumpSchema(t, url))); diff != "" {
				t.Errorf("(-migrated +loaded)\n%s", diff)
			}
		})
	}
}

// splitAtSemicolons splits a script like Spring's ScriptUtils, which knows single
// quotes and comments, but no dollar quotes.
func splitAtSemicolons(script string) []string {
	return regexp.MustCompile(`(?:'[^']*'|--.*|[^;'])*;`).FindAllString(script, -1)
}
