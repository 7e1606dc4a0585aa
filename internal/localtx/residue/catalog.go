package residue

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

// object is a row of one of PostgreSQL's catalogs.
type object struct{ catalog, oid uint32 }

// storedCode describes all code in the database except PostgreSQL's own and the
// service's, whose functions leave nothing.
type storedCode struct {
	sources  map[Residue][]object // by what they leave themselves
	mentions map[string][]object  // by the words in their text
	settings settingNames
}

func newStoredCode() *storedCode {
	return &storedCode{
		sources:  make(map[Residue][]object),
		mentions: make(map[string][]object),
		settings: make(settingNames),
	}
}

var (
	selectFunctions = statements.Get("selectFunctions")
	selectOtherCode = statements.Get("selectOtherCode")
)

// statelessLibraries come with PostgreSQL, and leave nothing in a session. Many
// tables use them in defaults and triggers.
var statelessLibraries = []string{"uuid-ossp", "pgcrypto", "moddatetime", "insert_username", "autoinc", "tcn", "lo"}

func (c *storedCode) readFunctions(ctx context.Context, db *postgres.DB) error {
	return c.read(ctx, db, selectFunctions, stmt.Args{"stateless_libraries": statelessLibraries})
}

func (c *storedCode) readOtherCode(ctx context.Context, db *postgres.DB) error {
	return c.read(ctx, db, selectOtherCode, stmt.Args{"lasting_names": stateNames + "|" + anyNames})
}

// read adds the code that a query returns.
func (c *storedCode) read(ctx context.Context, db *postgres.DB, query string, args stmt.Args) error {
	type definition struct {
		object
		language, body string
	}

	all, err := postgres.CollectLong(ctx, db, func(row pgx.CollectableRow) (d definition, err error) {
		err = row.Scan(&d.catalog, &d.oid, &d.language, &d.body)
		return d, err
	}, query, args)
	if err != nil {
		return err
	}

	for _, d := range all {
		if err := ctx.Err(); err != nil { // a large catalog takes seconds
			return err
		}

		residue := bodyLeaves(d.language, d.body)
		c.sources[residue] = append(c.sources[residue], d.object)
		c.settings.addFrom(d.body, residue)

		mentioned := words(d.body)
		slices.Sort(mentioned)
		for _, word := range slices.Compact(mentioned) {
			c.mentions[word] = append(c.mentions[word], d.object)
		}
	}

	return nil
}

var selectReaching = statements.Get("selectReaching")

// namesReaching returns the names through which SQL can run the objects' code; see
// selectReaching.
func namesReaching(ctx context.Context, db *postgres.DB, objects []object) ([]string, error) {
	catalogs := make([]uint32, len(objects))
	oids := make([]uint32, len(objects))
	for i, o := range objects {
		catalogs[i] = o.catalog
		oids[i] = o.oid
	}

	return postgres.CollectFixed(ctx, db, pgx.RowTo[string], selectReaching, stmt.Args{"catalogs": catalogs, "oids": oids})
}

const selectDblink = `SELECT coalesce((SELECT format('%I.%I()', n.nspname, p.proname)
	FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
	WHERE p.proname = 'dblink_get_connections' AND p.pronargs = 0 LIMIT 1), '')`
