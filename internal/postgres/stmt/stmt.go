// Package stmt lets SQL statements use names for their parameters, and share
// pieces of text. It turns them into plain SQL once, when the program starts.
//
// A statement may contain:
//
//   - @name, a parameter. The caller passes the values as one [Args].
//   - {name} or {name(a, b)}, a macro. Its text replaces it. macros.sql has
//     the macros that all packages share: the special values of a row, and the
//     tricks for the planner.
//   - Comments that begin with "--". PostgreSQL does not get them.
//
// A short statement stands beside the method that runs it:
//
//	var setReason = stmt.New(`UPDATE txsvc.transactions t SET last_error = @reason
//		WHERE id = @id AND NOT {is_parked(t)}`)
//
//	n, err := db.Exec(ctx, setReason, stmt.Args{"id": id, "reason": reason})
//
// A long statement stands in a .sql file of its package; see [Load].
//
// The folder "expanded" has each statement as PostgreSQL gets it, for reviews and
// for EXPLAIN. "make generate" writes it.
//
// A mistake in a text panics at startup. TestStatementsAreWhole prepares each
// statement, and TestCallsNameTheirParameters compares it with its callers.
package stmt

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
)

// signature has the names of a statement's parameters, in the order of their
// numbers.
type signature struct {
	statement string // names the statement in errors
	params    []string
}

// signatures has the signature of each compiled text. It lets a statement be a
// plain string, which every function of pgx takes.
var signatures sync.Map

func signatureOf(sql string) (signature, bool) {
	known, _ := signatures.Load(sql)
	s, ok := known.(signature)
	return s, ok
}

// New returns the SQL for the text of a statement. The text may use the shared
// macros. New panics if the text has a mistake, so call it in the declaration of
// a package's variable.
func New(text string) string {
	return mustCompile(fmt.Sprintf("%.40q", text), text, shared)
}

func mustCompile(name, text string, macros map[string]macro) string {
	sql, params, err := compile(text, macros)
	if err != nil {
		panic(fmt.Sprintf("statement %s: %v", name, err))
	}
	sql = oneLine(sql)

	signatures.LoadOrStore(sql, signature{name, params})
	if other, _ := signatureOf(sql); !slices.Equal(other.params, params) {
		panic(fmt.Sprintf("statement %s: it repeats %s with other names for the parameters", name, other.statement))
	}

	return sql
}

// Args has the values of a statement's parameters, by name. Pass it as the only
// argument, to a single call or to a batch. Unless it has exactly the
// statement's names, the call fails before it sends anything.
//
// Unlike pgx.NamedArgs, it does not parse the statement again for each call.
type Args map[string]any

// RewriteQuery implements pgx.QueryRewriter.
func (a Args) RewriteQuery(_ context.Context, _ *pgx.Conn, sql string, _ []any) (string, []any, error) {
	values, err := a.For(sql)
	return sql, values, err
}

// UsedBy returns the arguments that a statement has parameters for. It is for
// arguments that several statements share, such as those of a filter.
func (a Args) UsedBy(sql string) Args {
	s, _ := signatureOf(sql)

	used := maps.Clone(a)
	maps.DeleteFunc(used, func(name string, _ any) bool { return !slices.Contains(s.params, name) })

	return used
}

// For returns the values in the order of the statement's parameters. Only code
// that bypasses pgx's queries and batches needs it.
func (a Args) For(sql string) ([]any, error) {
	s, ok := signatureOf(sql)
	if !ok {
		return nil, errors.New("named arguments need a statement from stmt.New or stmt.Load")
	}

	values := make([]any, len(s.params))
	for i, name := range s.params {
		if values[i], ok = a[name]; !ok {
			return nil, fmt.Errorf("statement %s: the argument @%s is missing", s.statement, name)
		}
	}

	if len(a) > len(s.params) {
		unknown := slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(name string) bool {
			return slices.Contains(s.params, name)
		})
		return nil, fmt.Errorf("statement %s has no parameter @%s", s.statement, unknown[0])
	}

	return values, nil
}
