package localtx_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// A value that the SQL of a kind cannot use is answered with the field that
// holds it, and without the value.
func TestMisfitNamesItsField(t *testing.T) {
	t.Parallel()

	const insert = `INSERT INTO fits (id, other) VALUES ((@payload->'x')::bigint, (@payload->'other')::bigint)`
	const exact = `INSERT INTO fits (id, other)
		VALUES ((@payload->'x')::text::bigint, (@payload->'other')::text::integer)`

	tests := []struct{ sql, payload, want string }{
		{exact, `{"x": 1.5, "other": 1}`, "/payload/x"},
		{exact, `{"x": 15e-1, "other": 1.5e1}`, "/payload/x"},
		{exact, `{"x": 1, "other": 2.0}`, "/payload/other"},
		{exact, `{"x": "2", "other": "secret"}`, "/payload/x /payload/other"},
		{exact, `{"x": null, "other": 1}`, "/payload/x"},
		{exact, `{"other": 1}`, "/payload/x"},
		{exact, `{"x": 1, "other": 2147483648}`, "/payload/other"},
		{insert, `{"x": 1.5, "other": 2.0}`, "/payload/x"},
		{insert, `{"x": 1.5e1, "other": 15e-1}`, "/payload/other"},
		{insert, `{"x": "2", "other": 1}`, "/payload/x"},
		{insert, `{"x": null, "other": 1}`, "/payload/x"},
		{insert, `{"other": 1}`, "/payload/x"},
		{insert, `{"x": 1, "other": ["secret"]}`, "/payload/other"},
		{insert, `{"x": true, "other": {}}`, "/payload/x /payload/other"},
		{insert, `{"x": 9223372036854775807, "other": 9223372036854775808}`, "/payload/other"},
		{insert, `{"x": 1e30, "other": 1}`, "/payload/x"},
		{`SELECT (@payload->'a/b'->1->'it''s')::int`, `{"a/b": [{}, {"it's": "secret"}]}`, "/payload/a~1b/1/it's"},
		{`SELECT CAST(@payload #> '{a, b}' AS double precision)`, `{"a": {"b": "secret"}}`, "/payload/a/b"},
		{`SELECT @payload['a']['b']::BOOLEAN`, `{"a": {"b": 1}}`, "/payload/a/b"},
		{`SELECT 1; SELECT @payload->>'a', (@payload->>'b')::uuid`, `{"a": "fine", "b": "secret"}`, "/payload/b"},
		{
			`SELECT (@payload->>'a')::smallint, (@payload->>'b')::timestamptz`,
			`{"a": 77777, "b": "2026-01-01"}`,
			"/payload/a",
		},
		{`SELECT (@local_arg->'n')::int, (@payload->'n')::int`, `{"n": 1}`, "/local_arg/n"},
		{`INSERT INTO fits VALUES ((@payload->>'id')::bigint, 1)`, `{}`, "/payload/id"},
		{
			`INSERT INTO fits (other, "id") VALUES (coalesce((@payload->'a')::int, 1), (@payload->>'b')::int)`,
			`{}`,
			"/payload/b",
		},
		{`INSERT INTO fits VALUES (1, 1); UPDATE fits SET id = (@payload->>'b')::int`, `{"b": null}`, "/payload/b"},
		// The field is not the cause.
		{`SELECT 1 / (@payload->'x')::int`, `{"x": 0}`, ""},
		{`SELECT 'secret'::text::int, (@payload->>'x')::int, @payload->>'y'`, `{"x": 1, "y": "secret"}`, ""},
		{`INSERT INTO fits VALUES (NULL, (@payload->'other')::int)`, `{}`, ""},
	}

	e := pgtest.New(t, pgtest.WithTables(`CREATE TABLE fits (id bigint NOT NULL, other bigint)`),
		pgtest.WithPrograms(func(add func(string, task.Program)) {
			for i, test := range tests {
				add(fmt.Sprint("kind", i), pgtest.SQL(t, test.sql))
			}
			final := pgtest.SQL(t, insert)
			final.Rules.Answers = map[string]sqlstate.Answer{"22": sqlstate.AnswerReject}
			add("final", final)
		}))

	for i, test := range tests {
		a := pgtest.Attempt(fmt.Sprint("kind", i), fmt.Sprint("tx-", i), test.payload)
		a.Request.LocalArg = []byte(`{"n": "secret"}`)
		o := e.Store.Run(t.Context(), a)
		err, ok := errors.AsType[*txn.Error](o.Err)
		if !ok || err.Code != txn.CodeRejected || err.Final {
			t.Errorf("%s with %s: got %v, want a refusal that is not final", test.sql, test.payload, o.Err)
			continue
		}

		var got []string
		for _, field := range err.Fields {
			got = append(got, field.Pointer)
		}
		first, _, _ := strings.Cut(test.want, " ")
		if strings.Join(got, " ") != test.want || !strings.HasPrefix(err.Detail, first) ||
			strings.Contains(fmt.Sprint(err.Detail, err.Fields), "secret") {
			t.Errorf("%s with %s: got %q and %v, want the fields %q, and no value",
				test.sql, test.payload, err.Detail, err.Fields, test.want)
		}
	}

	o := e.Store.Run(t.Context(), pgtest.Attempt("final", "tx-final", `{"x": "2"}`))
	pgtest.WantKind(t, o, txn.OutcomeRejected)
	if got := o.Transaction.Rejection.Message; !strings.HasPrefix(got, "/payload/x: must be a number") {
		t.Errorf("got the stored refusal %q, want the field in it", got)
	}
}
