// Package invariants checks that each row of txsvc.transactions and
// txsvc.published is in one of the states of docs/internals/storage.md.
//
// The harness runs the check after each test that has a database, and the fault
// suite after each round. The tables have no CHECK constraints instead, because
// each request would pay for them.
package invariants

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

//go:embed invariants.sql
var query string

// Violation is a rule of invariants.sql that some rows break.
type Violation struct {
	Rule    string
	Rows    int
	Example string // the id of one of the rows
}

func (v Violation) String() string {
	return fmt.Sprintf("%d rows break the rule %q of invariants.sql, such as %s", v.Rows, v.Rule, v.Example)
}

// Querier is a connection, a pool or a transaction.
type Querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// Check returns the broken rules. It reads one snapshot, so the service may go
// on working.
func Check(ctx context.Context, db Querier) ([]Violation, error) {
	rows, err := db.Query(ctx, query, pgx.QueryExecModeExec)
	if err != nil {
		return nil, err
	}

	return pgx.CollectRows(rows, pgx.RowToStructByPos[Violation])
}

// watchedURLs has the databases whose check is still to come.
var watchedURLs sync.Map

// CheckAfter makes the test fail if it leaves the database with a broken rule.
// Call it after the cleanup that ends the database is registered.
//
// A database whose schema lacks a checked column passes. So does a database that
// the test has stopped or dropped; the test's log then says so.
func CheckAfter(tb testing.TB, url string) {
	tb.Helper()
	if _, isWatched := watchedURLs.LoadOrStore(url, true); isWatched {
		return
	}

	tb.Cleanup(func() {
		defer watchedURLs.Delete(url)

		violations, err := checkAt(url)
		switch {
		case err == nil, lacksSchema(err):
		case isQueryAtFault(err):
			tb.Errorf("the query of invariants.sql failed: %v", err)
		default:
			tb.Logf("the invariants were not checked: %v", err)
		}

		for _, v := range violations {
			if !isWaived(tb.Name(), v.Rule) {
				tb.Errorf("after the test, %s", v)
			}
		}
	})
}

const (
	connectTimeout = 3 * time.Second // a paused server never answers
	checkTimeout   = time.Minute     // some tests leave millions of rows
)

// settings replace the unusual defaults that tests give their databases.
const settings = `SET statement_timeout = 0; SET lock_timeout = '3s'; SET search_path = pg_catalog; SET jit = off`

func checkAt(url string) ([]Violation, error) {
	ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
	defer cancel()

	connecting, stop := context.WithTimeout(ctx, connectTimeout)
	defer stop()

	conn, err := pgx.Connect(connecting, url)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)

	if _, err := conn.Exec(ctx, settings); err != nil {
		return nil, err
	}

	return Check(ctx, conn)
}

// lacksSchema reports whether the database is not migrated, or has an old schema.
func lacksSchema(err error) bool {
	const undefinedTable, undefinedColumn = "42P01", "42703"

	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (e.Code == undefinedTable || e.Code == undefinedColumn)
}

// isQueryAtFault reports whether the server has run the query, and the query could
// not cope with the rows or their types.
func isQueryAtFault(err error) bool {
	const cardinality, data, syntaxOrType, noPrivilege = "21", "22", "42", "42501"

	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code != noPrivilege && slices.Contains([]string{cardinality, data, syntaxOrType}, e.Code[:2])
}

type waiver struct{ test, rule string }

var waivers struct {
	sync.Mutex
	all []waiver
}

// Waive lets a test leave rows that break these rules of invariants.sql. It is
// for tests whose subject needs impossible rows; prefer to write whole rows. The
// waiver covers the databases of the test, of its subtests and of its parents.
func Waive(tb testing.TB, reason string, rules ...string) {
	tb.Helper()
	if reason == "" || len(rules) == 0 {
		tb.Fatal("a waiver needs a reason and a rule")
	}
	tb.Logf("the invariants %q are waived: %s", rules, reason)

	waivers.Lock()
	defer waivers.Unlock()

	for _, rule := range rules {
		waivers.all = append(waivers.all, waiver{tb.Name() + "/", rule})
	}
}

func isWaived(test, rule string) bool {
	waivers.Lock()
	defer waivers.Unlock()

	test += "/"
	return slices.ContainsFunc(waivers.all, func(w waiver) bool {
		return w.rule == rule && (strings.HasPrefix(test, w.test) || strings.HasPrefix(w.test, test))
	})
}
