package rows

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

var selectKnown = statements.Get("selectKnown")

// selectKnownRows is selectKnown for the usual case that no id can name a
// published message. PostgreSQL starts it much faster.
var selectKnownRows = stmt.New(`SELECT id FROM txsvc.transactions WHERE id = ANY (@ids)`)

const requireNewID = `SELECT txsvc.require_new_id($1, $2)`

// requireNewRow is requireNewID for the usual case that the id cannot name a
// published message. It saves the call of a function.
var requireNewRow = stmt.New(`SELECT txsvc.refuse_repeat(ctid) FROM txsvc.transactions
	WHERE id = @id AND NOT abandoned AND {index_scan_only}`)

// RequireNewID returns a query that fails if the id has an answer; see IsTaken.
// PostgreSQL then skips the rest of the round trip. The query has one column, and
// returns at most one row.
//
// A pooled session plans each statement again, so it calls the function, which
// keeps its plans.
func RequireNewID(id string, pooled bool) (sql string, args []any) {
	switch seq, ok := seqOf(id); {
	case ok:
		return requireNewID, []any{id, seq}
	case pooled:
		return requireNewID, []any{id, nil}
	default:
		return requireNewRow, []any{id}
	}
}

// RequireNewIDText is RequireNewID for a round trip without prepared statements.
// It always calls the function, because the function keeps its plans.
func RequireNewIDText(id string) string {
	seqText := "NULL"
	if seq, ok := seqOf(id); ok {
		seqText = strconv.FormatInt(seq, 10)
	}

	return strings.NewReplacer("$1", Literal(id), "$2", seqText).Replace(requireNewID)
}

// IsTaken reports whether RequireNewID or the insert of a row has found its id in use.
func IsTaken(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == "23505" && e.SchemaName == "txsvc" && e.TableName == "transactions"
}

// KnownIDs returns the ids for which Find has an answer; see txn.Store.
func (s *Table) KnownIDs(ctx context.Context, ids []string) (map[string]bool, error) {
	query := selectKnownRows
	args := stmt.Args{"ids": ids}
	if seqs := seqsOf(ids); seqs != nil {
		query = selectKnown
		args["seqs"] = seqs
	}

	found, err := postgres.CollectFixed(ctx, s.db, pgx.RowTo[string], query, args)
	if err != nil {
		return nil, fmt.Errorf("looking up %d ids: %w", len(ids), err)
	}

	known := make(map[string]bool, len(found))
	for _, id := range found {
		known[id] = true
	}

	return known, nil
}

// seqsOf returns the sequence number that each id would have in txsvc.published, or nil
// if none of the ids has one.
func seqsOf(ids []string) (seqs []*int64) {
	for i, id := range ids {
		seq, ok := seqOf(id)
		if !ok {
			continue
		}

		if seqs == nil {
			seqs = make([]*int64, len(ids))
		}
		seqs[i] = &seq
	}

	return seqs
}
