package task

import (
	"cmp"
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
)

// callsMessageFunction tells whether the source of a function has a call that
// matches $3, or calls a function for which that holds. An empty schema means
// the search path.
const callsMessageFunction = `
	WITH RECURSIVE volatile AS (
		SELECT p.oid, nspname, proname, coalesce(pg_catalog.pg_get_function_sqlbody(p.oid), prosrc) AS source
		FROM pg_catalog.pg_proc AS p JOIN pg_catalog.pg_namespace AS n ON n.oid = pronamespace
		WHERE provolatile = 'v' AND nspname NOT IN ('pg_catalog', 'txsvc')
	), called AS (
		SELECT source FROM volatile
		WHERE proname = $2::text AND (nspname = $1::text OR $1 = '' AND pg_catalog.pg_function_is_visible(oid))
		UNION
		SELECT callee.source FROM called JOIN volatile AS callee
			ON called.source ~* ('[[:<:]]' || regexp_replace(proname, '[^[:alnum:]_]', '.', 'g') || '"? *[(]')
	)
	SELECT EXISTS (SELECT FROM called WHERE source ~* $3)`

// findSkippedMessages returns the calls of the user's own functions that would
// publish, but that PostgreSQL skips. Package sqltext refuses the direct calls.
func findSkippedMessages(ctx context.Context, conn *pgx.Conn, program SQL) ([]Mistake, error) {
	messageCall := `\mtxsvc"?\s*\.\s*"?(` + strings.Join(sqltext.MessageFunctions, "|") + `)"?\s*\(`

	var mistakes []Mistake
	for n, s := range program.Statements {
		for _, call := range (sqltext.Statement{Text: cmp.Or(s.CheckQuery, s.Text)}).SkippedCalls() {
			schema, name := call.Function.Split()

			var publishes bool
			err := conn.QueryRow(ctx, callsMessageFunction, pgx.QueryExecModeExec, schema, name, messageCall).
				Scan(&publishes)
			if err != nil && !sessions.IsDenied(err) { // the catalog may be hidden
				return nil, err
			}
			if publishes {
				mistakes = append(mistakes, Mistake{Statement: n, Message: call.WhySkipped()})
			}
		}
	}

	return mistakes, nil
}
