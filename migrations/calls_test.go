package migrations_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/migrations"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// Drivers encode a value for the type that PostgreSQL infers for its parameter. A
// new overload can change that type, and so break calls that never use the overload.
func TestReleasedCallsKeepTheirTypes(t *testing.T) {
	t.Parallel()
	for _, change := range changedCalls(t, lastReleasedSchema, func(url string) { up(t, url, migrations.Core) }) {
		t.Error(change)
	}
}

// The comparison finds the change that the changelog lists for schema 116.
func TestChangedTypeIsNoticed(t *testing.T) {
	t.Parallel()
	changes := changedCalls(t, 116, func(url string) {
		if err := migrations.UpTo(t.Context(), url, migrations.Core, 125); err != nil {
			t.Fatal(err)
		}
	})

	const want = "SELECT txsvc.schedule($1, $2, $3, $4): got text, text, text, txsvc.time_text -> text, " +
		"want text, text, text, timestamp with time zone -> text"
	if !slices.Contains(changes, want) {
		t.Errorf("got the changes %q, want %q among them", changes, want)
	}
}

// usersFunctions are the functions that the manual shows.
var usersFunctions = []string{"publish", "schedule", "cancel", "declare_topic", "grant_publish", "clear_messages"}

// changedCalls prepares calls of the users' functions before and after an
// upgrade, and describes those that have worked and are different now.
func changedCalls(t *testing.T, schema int64, upgrade func(url string)) (changes []string) {
	t.Helper()
	url := stacktest.NewDatabase(t)
	if err := migrations.UpTo(t.Context(), url, migrations.Core, schema); err != nil {
		t.Fatal(err)
	}
	conn := connect(t, url)
	if _, err := conn.Exec(t.Context(), `SET search_path = pg_catalog`); err != nil {
		t.Fatal(err)
	}

	before := make(map[string]string)
	for _, f := range functionsOf(t, conn) {
		for _, call := range f.calls() {
			if types, err := inferredTypes(t, conn, call); err == nil {
				before[call] = types
			}
		}
	}

	upgrade(url)

	for call, want := range before {
		got, err := inferredTypes(t, conn, call)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			changes = append(changes, fmt.Sprintf("%s: got %s, want %s", call, got, want))
		}
	}
	slices.Sort(changes)

	return changes
}

// function is one overload, with its input arguments.
type function struct {
	Name     string
	Names    []string
	Types    []string
	Required int
}

// functionsOf returns each overload of usersFunctions.
func functionsOf(t *testing.T, conn *pgx.Conn) []function {
	t.Helper()
	rows, _ := conn.Query(t.Context(), `SELECT proname, proargnames[:pronargs],
			ARRAY(SELECT format_type(type, NULL) FROM unnest(proargtypes) AS type), pronargs - pronargdefaults
		FROM pg_proc WHERE pronamespace = 'txsvc'::regnamespace AND proname = ANY ($1)`, usersFunctions)

	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[function])
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// calls returns calls with each number of arguments, by position and by name.
func (f function) calls() (calls []string) {
	for count := f.Required; count <= len(f.Types); count++ {
		for _, casts := range f.casts(count) {
			positional := make([]string, count)
			var named []string
			for i, cast := range casts {
				positional[i] = fmt.Sprintf("$%d%s", i+1, cast)
				if i < len(f.Names) && (i < f.Required || i == count-1) {
					named = append(named, fmt.Sprintf("%q => $%d%s", f.Names[i], len(named)+1, cast))
				}
			}

			for _, arguments := range [][]string{positional, named} {
				calls = append(calls, fmt.Sprintf("SELECT txsvc.%s(%s)", f.Name, strings.Join(arguments, ", ")))
			}
		}
	}

	return calls
}

// driverTypes has, for the type of an argument, the types that drivers declare.
var driverTypes = map[string][]string{
	"text":                     {"text", "varchar"},
	"timestamp with time zone": {"timestamptz", "timestamp"},
	"anycompatible":            {"text", "varchar", "bytea", "json", "jsonb"},
}

// casts returns lists with a cast for each parameter: without any type, with the
// type of one parameter, and with the types of all but one.
func (f function) casts(count int) [][]string {
	all := [][]string{make([]string, count)}
	typed := make([]string, count)
	for i, own := range f.Types[:count] {
		types, ok := driverTypes[own]
		if !ok {
			types = []string{own}
		}
		typed[i] = "::" + types[0]

		for _, name := range types {
			onlyOne := make([]string, count)
			onlyOne[i] = "::" + name
			all = append(all, onlyOne)
		}
	}

	for i := range count {
		allButOne := slices.Clone(typed)
		allButOne[i] = ""
		all = append(all, allButOne)
	}

	return all
}

// inferredTypes returns the types of a statement's parameters and of its result.
func inferredTypes(t *testing.T, conn *pgx.Conn, statement string) (string, error) {
	described, err := conn.PgConn().Prepare(t.Context(), "", statement, nil)
	if err != nil {
		return "", err
	}

	var types string
	err = conn.QueryRow(t.Context(), `SELECT concat(array_to_string($1::oid[]::regtype[], ', '), ' -> ', $2::oid::regtype)`,
		described.ParamOIDs, described.Fields[0].DataTypeOID).Scan(&types)
	if err != nil {
		t.Fatal(err)
	}

	return types, nil
}
