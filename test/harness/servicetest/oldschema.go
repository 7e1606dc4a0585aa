package servicetest

import (
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"
)

// ResetSchema replaces the schema txsvc with an empty one of an earlier version. The
// test must be in a folder of test/e2e.
func (e *Env) ResetSchema(version int64) {
	e.T.Helper()
	e.Exec(`DROP SCHEMA txsvc CASCADE; CREATE SCHEMA txsvc`)

	db := stdlib.OpenDBFromPool(e.DB)
	defer db.Close()

	files := os.DirFS(filepath.Join("..", "..", "..", "migrations", "core"))
	provider, err := goose.NewProvider(goose.DialectPostgres, db, files,
		goose.WithTableName("txsvc.migrations_core"), goose.WithDisableGlobalRegistry(true))
	if err == nil {
		_, err = provider.UpTo(e.T.Context(), version)
	}
	if err != nil {
		e.T.Fatal(err)
	}
}
