package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
)

const insufficientPrivilege = "42501"

var (
	// setsPath matches a statement after which names may mean other tables.
	setsPath = regexp.MustCompile(`(?i)^set\s+local\s+(search_path|schema)\b|set_config\s*\(\s*'search_path'`)

	// usesSequence finds the sequences in a plan. Those of identity columns need
	// no right, and are printed without the cast.
	usesSequence = regexp.MustCompile(`nextval\('([^']+)'::regclass\)`)
)

// hasOtherRoles tells whether the session can take a role whose rights it does
// not have already.
const hasOtherRoles = `SELECT EXISTS (SELECT FROM pg_catalog.pg_roles
	WHERE pg_catalog.pg_has_role(session_user, oid, 'MEMBER') AND NOT pg_catalog.pg_has_role(oid, 'USAGE'))`

// selectDeniedSequence compares names instead of looking them up, because a
// column's default needs no right on the schema of its sequence.
const selectDeniedSequence = `SELECT min(seqrelid::regclass::text) FROM pg_catalog.pg_sequence
	WHERE seqrelid::regclass::text = ANY ($1::text[])
		AND NOT pg_catalog.has_sequence_privilege(seqrelid, 'USAGE, UPDATE')`

// isTableDenied tells whether the session lacks the right $3 on every column of a
// table. An empty schema means the search path. An unknown table is not denied.
const isTableDenied = `SELECT coalesce(NOT CASE $3::text
		WHEN 'DELETE' THEN pg_catalog.has_table_privilege(relation, $3)
		ELSE pg_catalog.has_any_column_privilege(relation, $3) END, false)
	FROM pg_catalog.to_regclass(concat_ws('.', quote_ident(nullif($1::text, '')), quote_ident($2::text))) AS relation`

// findMissingRight returns the first statement for which the session lacks a
// right, as a list of at most one mistake. A false alarm could keep a correct
// kind from being reloaded, so the search ends at a statement that may change
// the rights or the names in a way that only a real request shows.
func findMissingRight(ctx context.Context, conn *pgx.Conn, program SQL) ([]Mistake, error) {
	// Any statement can call a function that takes another role. If the roles are
	// hidden, the check assumes that there is one.
	mayChangeRole := true
	err := conn.QueryRow(ctx, hasOtherRoles, pgx.QueryExecModeExec).Scan(&mayChangeRole)
	if err != nil && !sessions.IsDenied(err) {
		return nil, err
	}

	tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadOnly})
	if err != nil {
		return nil, err
	}
	defer func() { _ = tx.Rollback(ctx) }()

	for n, s := range program.Statements {
		text := cmp.Or(s.CheckQuery, s.Text)
		if setsRole.MatchString(text) {
			if _, err := tx.Exec(ctx, text); err != nil {
				return nil, err
			}
			continue
		}

		denial, err := findDenial(ctx, tx, sqltext.Statement{Text: text, Args: s.Args})
		if err != nil {
			return nil, err
		}
		if denial != "" {
			return []Mistake{{Statement: n, Message: denial}}, nil
		}

		isUnknownFromHere := changesRole.MatchString(text) || setsPath.MatchString(text) ||
			mayChangeRole && !setsValue.MatchString(text)
		if isUnknownFromHere {
			break
		}
	}

	return nil, nil
}

// findDenial returns why the statement is not permitted, or "". PostgreSQL checks
// rights on tables and functions for EXPLAIN, but not when it only prepares a
// statement. It checks those on sequences only when it draws a number.
func findDenial(ctx context.Context, tx pgx.Tx, s sqltext.Statement) (string, error) {
	if !hasPlan.MatchString(s.Text) {
		return "", nil
	}

	var plan [][]byte
	err := pgx.BeginFunc(ctx, tx, func(pgx.Tx) error {
		nulls := make([][]byte, len(s.Args))
		result := tx.Conn().PgConn().ExecParams(ctx, "EXPLAIN (VERBOSE) "+s.Text, nulls, nil, nil, nil).Read()
		plan = slices.Concat(result.Rows...)
		return result.Err
	})

	pgErr, _ := errors.AsType[*pgconn.PgError](err)
	switch {
	case err == nil:
		return findDeniedSequence(ctx, tx, plan)
	case pgErr != nil && isFromFunction(pgErr): // the planner calls STABLE functions, also those of policies
		return findDeniedTable(ctx, tx, s)
	case pgErr == nil || isTransient(pgErr):
		return "", fmt.Errorf("planning a statement: %w", err)
	case pgErr.Code == insufficientPrivilege:
		return pgErr.Message, nil
	default: // the planner has evaluated an expression that refuses null
		return findDeniedTable(ctx, tx, s)
	}
}

// findDeniedTable is findDenial for a statement without a plan, for which
// PostgreSQL has not come as far as checking the rights.
func findDeniedTable(ctx context.Context, tx pgx.Tx, s sqltext.Statement) (string, error) {
	for _, table := range s.Tables() {
		schema, name := table.Name.Split()

		var denied bool
		err := tx.QueryRow(ctx, isTableDenied, pgx.QueryExecModeExec, schema, name, table.Right).Scan(&denied)
		if err != nil {
			return "", err
		}
		if denied {
			return "permission denied for table " + name, nil
		}
	}

	return "", nil
}

// findDeniedSequence is findDenial for the sequences in the lines of a plan.
func findDeniedSequence(ctx context.Context, tx pgx.Tx, plan [][]byte) (string, error) {
	var sequences []string
	for _, line := range plan {
		for _, match := range usesSequence.FindAllSubmatch(line, -1) {
			sequences = append(sequences, string(match[1]))
		}
	}
	if len(sequences) == 0 {
		return "", nil
	}

	var denied *string
	if err := tx.QueryRow(ctx, selectDeniedSequence, pgx.QueryExecModeExec, sequences).Scan(&denied); err != nil {
		return "", err
	}
	if denied == nil {
		return "", nil
	}
	return "permission denied for sequence " + *denied, nil
}
