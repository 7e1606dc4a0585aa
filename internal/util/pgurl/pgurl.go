// Package pgurl parses PostgreSQL URLs for all parts of the program that
// connect to a database. No error contains a part of the password, neither here
// nor later while connecting.
package pgurl

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Parse reads a URL with the pool's parameters (pool_max_conns and others), or
// key=value pairs as in libpq. The error does not repeat any part of the URL,
// because a mistake can put the password anywhere in it.
func Parse(url string) (*pgxpool.Config, error) {
	config, err := parse(split(url))
	if err != nil {
		return nil, fmt.Errorf("the database URL is not valid: %w", err)
	}

	// PostgreSQL ignores the case of names, and gets the settings in random order.
	// The lower-case twin of a name can only be a default, such as PGTZ.
	params := config.ConnConfig.RuntimeParams
	for _, name := range slices.Sorted(maps.Keys(params)) {
		if lower := strings.ToLower(name); lower != name {
			params[lower] = params[name]
			delete(params, name)
		}
	}

	// The service writes UTF-8 and SQL with standard strings, but the database
	// or the role may have other defaults. With another encoding, PostgreSQL
	// would read each byte of a letter as a letter.
	config.ConnConfig.RuntimeParams["client_encoding"] = "UTF8"
	config.ConnConfig.RuntimeParams["standard_conforming_strings"] = "on"
	return config, nil
}

// Sets reports whether the URL has a value for a parameter.
func Sets(url, key string) bool { return split(url).get(key) != "" }

func parse(s connString) (*pgxpool.Config, error) {
	if err := s.check(); err != nil {
		return nil, err
	}

	config, err := pgxpool.ParseConfig(withImplied(s))
	switch advice := s.escapeAdvice(); {
	case advice != "" && err != nil && redactedReason(err) == "invalid port":
		return nil, errors.New("invalid port; " + advice)
	case advice != "":
		return nil, errors.New(advice)
	case err != nil:
		return nil, errors.New(redactedReason(err))
	}

	hideRefusals(&config.ConnConfig.Config, s.afterPassword())
	return config, applyLibpq(&config.ConnConfig.Config)
}

// quotedPattern matches the parts of the URL that pgx repeats in its errors. They may
// contain quotes themselves.
var quotedPattern = regexp.MustCompile(`(?s)strconv\.\w+: parsing ".*": | *".*"`)

// redactedReason returns the text of an error of pgx without the URL and its parts.
func redactedReason(err error) string {
	whole, ok := errors.AsType[*pgconn.ParseConfigError](err)
	if !ok {
		return "it cannot be read"
	}

	bare := *whole
	bare.ConnString = ""
	_, text, _ := strings.Cut(bare.Error(), "``: ")
	if strings.HasSuffix(text, `matching "]" in IPv6 host address in URI)`) {
		return text
	}
	return quotedPattern.ReplaceAllString(strings.Replace(text, `"="`, "=", 1), "")
}

// hideRefusals keeps the names of these parameters out of the error with which
// a server refuses a session. A name that the server does not know may be the
// rest of the password.
func hideRefusals(config *pgconn.Config, names []string) {
	onError := config.OnPgError
	config.OnPgError = func(conn *pgconn.PgConn, e *pgconn.PgError) bool {
		for _, name := range names {
			prefix := strings.ToLower(name[:min(len(name), 63)]) // PostgreSQL cuts longer names
			if RefusesParameter(e) && strings.Contains(strings.ToLower(e.Message), prefix) {
				e.Message = "the server refuses a parameter after the password; " +
					"in a password, & is written %26, and spaces need single quotes around it"
				e.Detail = ""
				e.Hint = ""
			}
		}
		return onError(conn, e)
	}
}

// RefusesParameter reports whether PostgreSQL or PgBouncer has refused a
// session because of the name or value of a parameter.
func RefusesParameter(e *pgconn.PgError) bool {
	if e.Severity == "ERROR" || e.SeverityUnlocalized == "ERROR" {
		return false
	}

	switch e.Code {
	case "42704", "42602", "22023": // undefined object, invalid name, invalid parameter value
		return true
	case "08P01": // protocol violation
		return strings.Contains(e.Message, "startup parameter")
	default:
		return false
	}
}

var passwordPattern = regexp.MustCompile(`(?is)://[^:/]*:.*@|(password|pwd)\s*=`)

// HasPassword reports whether a text looks like a URL or key=value pairs with a
// password.
func HasPassword(text string) bool { return passwordPattern.MatchString(text) }
