package sqlstate

import (
	"regexp"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres/sessions"
)

// meaning is the reason why PostgreSQL ended a local transaction, as far as its
// SQLSTATE tells.
type meaning int

const (
	mistake meaning = iota // the kind's SQL, a function or a table is wrong: 500, and the log has the error
	// The SQL does not work with a value of this request, or with a row that it
	// found: 422, not final.
	value
	rule    // a business rule refused: 422, final
	missing // a row that the request refers to is missing, and may still come: 422, not final
	rerun   // the same transaction may succeed when it runs again: 503 after several runs
	limit   // a statement reached its time limit, or waited too long for a lock: 503
	outage  // the connection, the server or its resources: 503
)

// meanings maps the SQLSTATEs of PostgreSQL 18 (appendix A of its manual), or
// their classes, to their meanings. A full SQLSTATE takes precedence over its
// class. [meaningOf] handles the few errors whose SQLSTATE is not enough.
var meanings = map[string]meaning{
	// Success and warnings: they are errors only if a function raises them.
	"00": mistake, "01": mistake, "02": mistake, "03": mistake,
	"08": outage,
	"09": missing, // contrib's refint: a foreign key by triggers
	"0A": mistake, "0B": mistake, "0F": mistake, "0L": mistake, "0P": mistake, "0Z": mistake,
	"10": value,                   // a bad XPath expression
	"20": value,                   // CASE without a matching branch
	"21": value,                   // the same row twice in an upsert, or several rows where one is allowed
	"22": value, "2200H": mistake, // 2200H: a sequence has reached its end
	"23": rule, "23001": missing, "23502": value, "23503": missing,
	"24": mistake,
	// The server is not a primary, or it ended the session.
	"25": mistake, "25006": outage, "25P03": outage, "25P04": outage,
	"26": rerun, // pgx prepares the statement again
	"27": mistake, "28": mistake, "2B": mistake, "2D": mistake, "2F": mistake, "34": mistake,
	"38": mistake, "39": mistake, // functions in other languages: PostgreSQL does not distinguish a refusal from a bug
	"3B": mistake, "3D": mistake, "3F": mistake,
	"40": mistake, "40000": rerun, "40001": rerun, "40P01": rerun,
	"42": mistake, "42622": value, // an ltree with a label that is too long
	"44": rule, // the check option of a view
	"53": outage,
	// Value: too long for an index; mistake: too many columns.
	"54": value, "54001": mistake, "54011": mistake, "54023": mistake,
	"55": mistake, "55P03": limit,
	"57": outage, "57014": limit,
	"58": outage,
	"72": rerun, // snapshot too old, up to version 16
	"F0": mistake,
	"HV": mistake, "HV001": outage, "HV00N": outage, // foreign servers: no memory, no connection
	// PL/pgSQL: RAISE, INTO STRICT, ASSERT.
	"P0": mistake, "P0001": rule, "P0002": value, "P0003": value, "P0004": value,
	"XX": mistake,
}

// valueParsers are PostgreSQL's routines that parse a value at run time. They report
// a bad value with a SQLSTATE that otherwise means a mistake in the SQL.
var valueParsers = map[string]*regexp.Regexp{
	// A unit that date_trunc does not have for the type.
	"0A000": regexp.MustCompile(`_trunc(_internal)?$|^extract_|_part(_common)?$`),
	"42601": regexp.MustCompile(`^(gettoken_\w+|makepol|parse_tsquery|prs\w+|jsonpath_yyerror|parse_l\w+|` +
		`finish_nodeitem|cube_yyerror|seg_yyerror)$`),
	// The name of a type, a role or a text search configuration.
	"42704": regexp.MustCompile(`^(get_ts_config_oid|reg\w+in)$`),
	"42883": regexp.MustCompile(`^reg\w+in$`),
	"42P01": regexp.MustCompile(`^reg\w+in$`),
	"XX000": regexp.MustCompile(`^xml_ereport$`), // a bad XPath expression, up to version 17
}

// meaningOf returns the meaning of an error that a kind's statements, or their
// COMMIT, have caused.
func meaningOf(e *pgconn.PgError) meaning {
	m, known := meanings[e.Code]
	if !known {
		m = meanings[e.Code[:min(2, len(e.Code))]]
	}

	switch {
	case sessions.PlansStale(e):
		return rerun
	case isNotifyQueueFull(e):
		return outage
	case e.Code == resultRefused:
		return value
	case m == rerun: // even if RAISE gave this SQLSTATE
		return m
	case OfService(e) && m == outage: // txsvc.publish in a read-only transaction
		return m
	case OfService(e):
		return mistake
	case raisedByPublish(e): // an invalid argument, not a refusal by a business rule
		return value
	case raised(e):
		return rule
	case e.Code[:min(2, len(e.Code))] == "23" && e.SchemaName == "pg_catalog": // two sessions create the same object
		return mistake
	case m == rule && e.Code[:2] == "23" && e.ConstraintName == "": // no partition for the row
		return value
	case e.Code == "42501" && e.Routine == "ExecWithCheckOptions":
		// A row security policy refused; no privilege is missing.
		return rule
	case e.Position == 0 && valueParsers[e.Code] != nil && valueParsers[e.Code].MatchString(e.Routine):
		return value
	}

	return m
}
