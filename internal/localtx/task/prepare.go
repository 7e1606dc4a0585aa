package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres"
)

// Mistake is an error that PostgreSQL finds in a statement of a kind.
type Mistake struct {
	Statement int // from 0
	Character int // in the statement's text, from 1; 0: PostgreSQL names no position
	Message   string
}

var (
	setsRole    = regexp.MustCompile(`(?i)^set\s+local\s+role\b`)
	changesRole = regexp.MustCompile(`(?i)^set\s+local\s+role\b|set_config\s*\(\s*'role'`)
	setsValue   = regexp.MustCompile(`(?i)^set\b`)
	hasPlan     = regexp.MustCompile(`(?i)^(\(|(select|insert|update|delete|merge|with|values|table)\b)`)
)

// Prepare lets PostgreSQL check the statements of an SQL kind in a session like
// the service's, without running them. For queries and changes of rows, it
// checks grammar, names, types and rights; for other statements, only the grammar.
// Wrong statements are returned as mistakes; an error means that the check
// itself failed.
func Prepare(ctx context.Context, db *postgres.DB, program SQL) ([]Mistake, error) {
	conn, err := db.Pool().Acquire(ctx)
	if err != nil {
		return nil, fmt.Errorf("connecting to the database: %w", err)
	}
	defer conn.Release()

	var mistakes []Mistake
	otherRole := slices.IndexFunc(program.Statements, func(s Template) bool { return changesRole.MatchString(s.Text) })
	prepare := func(statement int, text string) error {
		_, err := conn.Conn().PgConn().Prepare(ctx, "", text, nil)

		// SET LOCAL ROLE changes nothing here, but it fails if the service may not
		// take the role.
		if err == nil && setsRole.MatchString(text) {
			_, err = conn.Exec(ctx, text)
		}

		pgErr, ok := errors.AsType[*pgconn.PgError](err)
		afterRoleChange := otherRole >= 0 && statement > otherRole
		switch {
		case err == nil:
			return nil
		case ok && isFromFunction(pgErr): // a domain's check has run for a literal
			return nil
		case !ok || isTransient(pgErr) || conn.Conn().IsClosed():
			return fmt.Errorf("preparing a statement: %w", err)
		case pgErr.Code == insufficientPrivilege && afterRoleChange && !setsRole.MatchString(text):
			// The other role may have the right.
			return nil
		case postgres.TablesMissing(pgErr) && db.Check(ctx) != nil: // otherwise the kind has misspelled a name
			return postgres.ErrNoTables
		}

		message := pgErr.Message
		if pgErr.Hint != "" {
			message += " (" + pgErr.Hint + ")"
		}
		mistakes = append(mistakes, Mistake{statement, int(pgErr.Position), message})
		return nil
	}

	for n, s := range program.Statements {
		if err := prepare(n, cmp.Or(s.CheckQuery, s.Text)); err != nil {
			return nil, err
		}
	}
	if len(mistakes) > 0 {
		return mistakes, nil
	}

	// Check the statements again, wrapped as the service will run them.
	for n, s := range program.Statements {
		wrapped := s.Text
		switch {
		case program.Last != nil && n == len(program.Statements)-1:
			wrapped = program.Last.Alone(0) // the limit matters only when the statement runs
		case s.CheckQuery == "":
			continue
		}
		if err := prepare(n, wrapped); err != nil {
			return nil, err
		}
	}

	for i := range mistakes {
		mistakes[i].Character = 0 // PostgreSQL's position refers to the wrapped text, not the user's
	}
	if len(mistakes) > 0 {
		return mistakes, nil
	}

	skipped, err := findSkippedMessages(ctx, conn.Conn(), program)
	if err != nil {
		return nil, fmt.Errorf("looking for skipped calls: %w", err)
	}

	denied, err := findMissingRight(ctx, conn.Conn(), program)
	if err != nil {
		return nil, fmt.Errorf("checking rights: %w", err)
	}
	return append(skipped, denied...), nil
}

// isFromFunction reports whether an error comes from inside a user's function.
// Such an error proves nothing about a kind, whatever the SQLSTATE is, because the
// function may depend on an earlier statement or on a real argument. PostgreSQL gives
// each such error a context. An invalid literal of JSON or XML can have one too.
func isFromFunction(e *pgconn.PgError) bool {
	return e.Where != "" && !strings.HasPrefix(e.File, "json") && e.File != "xml.c"
}

// isTransient reports whether an error says nothing about the statement, such as
// a timeout while somebody locks its table.
func isTransient(e *pgconn.PgError) bool {
	return slices.Contains([]string{"08", "40", "53", "57", "58"}, e.Code[:min(2, len(e.Code))]) ||
		e.Code == "55P03" // lock_not_available
}
