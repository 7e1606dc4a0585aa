package residue

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/txsvc/txsvc/internal/localtx/sqltext"
)

// This file judges SQL by its text. It errs towards a reset.

// Patterns for names in SQL: functions whose effect outlasts the transaction,
// and functions that run or hide other SQL.
const (
	stateNames = `advisory_lock|advisory_unlock|set_config|setseed`
	anyNames   = `dblink|_to_xml|ts_stat|ts_rewrite|crosstab|connectby|xpath_table|replication_slot|pg_temp|u&"|` +
		`pg_settings`
	// forTransaction finds a setting that ends with its transaction.
	forTransaction = `set_config\s*\(([^()]|\([^()]*\))*,\s*true\s*\)`
)

var (
	localSetting   = regexp.MustCompile(`(?i)` + forTransaction)
	namedSetting   = regexp.MustCompile(`set_config\s*\(\s*'[\w.]+'\s*,`)
	stateName      = regexp.MustCompile(`(?i)` + stateNames)
	anyName        = regexp.MustCompile(`(?i)` + anyNames + `|\binto\s+(local\s+|global\s+)?temp`)
	plainStatement = regexp.MustCompile(
		`(?i)^\(*\s*(select|insert|update|delete|merge|with|values|table|lock|set\s+(local|constraints))\b`)
)

// leaves returns what a statement itself can leave behind.
func leaves(sql string) Residue {
	lasting := strings.ToLower(localSetting.ReplaceAllStringFunc(sql, withoutFunctionName))

	switch {
	case !plainStatement.MatchString(sqltext.FromFirstToken(sql)) || anyName.MatchString(sql) || strings.Contains(lasting, "set_config"):
		return Any
	case stateName.MatchString(lasting):
		return State
	default:
		return None
	}
}

// harmlessSet finds the uses of SET whose effect ends with the transaction.
var harmlessSet = regexp.MustCompile(
	`\b(update\s+(only\s+)?[\w.$"]+(\s+(as\s+)?[\w$"]+)?\s+set|update\s+set|set\s+(local|constraints))\b`)

// Commands in a function whose effect can outlast the transaction. CASCADE counts
// because it reaches tables that the text does not name, and fires their triggers.
var (
	stateCommands = []string{"set", "reset"}
	anyCommands   = []string{
		"execute", "create", "listen", "load", "prepare", "deallocate", "discard", "hold", "temp", "temporary",
		"cascade",
	}
)

// bodyLeaves returns what a function itself can leave behind. A compiled function
// has its symbol as its body.
func bodyLeaves(language, body string) Residue {
	var commands []string
	switch language {
	case "c", "internal":
	case "sql", "plpgsql":
		body = strings.ToLower(sqltext.WithoutProse(body))
		commands = words(body)
		if slices.Contains(commands, "set") { // the pattern is slow
			commands = words(harmlessSet.ReplaceAllString(body, " "))
		}
	default:
		return Any
	}

	if strings.Contains(body, "set_config") {
		body = localSetting.ReplaceAllStringFunc(body, withoutFunctionName)

		computesName := strings.Contains(namedSetting.ReplaceAllString(body, ""), "set_config")
		if computesName {
			return Any
		}
	}

	uses := func(command string) bool { return slices.Contains(commands, command) }
	calls := func(name string) bool { return strings.Contains(body, name) }

	switch {
	case slices.ContainsFunc(anyCommands, uses), slices.ContainsFunc(strings.Split(anyNames, "|"), calls):
		return Any
	case slices.ContainsFunc(stateCommands, uses), slices.ContainsFunc(strings.Split(stateNames, "|"), calls):
		return State
	default:
		return None
	}
}

// withoutFunctionName returns the arguments of a call, which may contain other calls.
func withoutFunctionName(call string) string { return call[strings.IndexByte(call, '('):] }

// maxWordSize is the number of bytes that surely remain when PostgreSQL shortens a
// long name.
const maxWordSize = 60

// words returns all parts of a text that can be names, in lower case. It includes
// strings, because some functions take the name of a table.
func words(text string) []string {
	all := strings.FieldsFunc(text, func(c rune) bool {
		return c < utf8.RuneSelf && c != '_' && !unicode.IsLetter(c) && !unicode.IsDigit(c)
	})
	for i, word := range all {
		all[i] = strings.ToLower(word[:min(len(word), maxWordSize)])
	}

	return all
}
