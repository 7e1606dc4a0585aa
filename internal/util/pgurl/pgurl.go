// Package pgurl parses PostgreSQL URLs for all parts of the program that connect to a database.
package pgurl

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
)

// Parse reads a URL with the pool's parameters (pool_max_conns and others), or key=value pairs as in libpq. The error
// does not repeat any part of the URL, because a mistake can put the password anywhere in it.
func Parse(url string) (*pgxpool.Config, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, fmt.Errorf("the database URL is not valid: %s", reason(url, err))
	}
	// The service writes UTF-8 and SQL with standard strings, but the database or the role may have other defaults.
	// With another encoding, PostgreSQL would read each byte of a letter as a letter.
	config.ConnConfig.RuntimeParams["client_encoding"] = "UTF8"
	config.ConnConfig.RuntimeParams["standard_conforming_strings"] = "on"
	return config, nil
}

// quoted matches the parts of the URL that pgx repeats in its errors.
var quoted = regexp.MustCompile(`strconv\.\w+: parsing "[^"]*": | *"[^"]{2,}"`)

func reason(url string, err error) string {
	_, rest, isURL := strings.Cut(url, "://")
	postgres := strings.HasPrefix(url, "postgres://") || strings.HasPrefix(url, "postgresql://")
	if !postgres && (isURL || !strings.Contains(url, "=")) {
		return "it does not begin with postgres:// or postgresql://"
	}
	// The error of pgx begins with the URL in backquotes.
	text := err.Error()
	text = quoted.ReplaceAllString(text[strings.LastIndex(text, "`: ")+len("`: "):], "")
	host, path, _ := strings.Cut(rest, "/")
	if postgres && !strings.Contains(host, "@") && strings.Contains(path, "@") {
		text += "; a / in the user's name or password is written %2F"
	}
	return text
}
