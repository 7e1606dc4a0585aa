package localtx_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/txsvc/txsvc/internal/localtx/task"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// sqlKinds returns a database with a kind for each text, named kind0, kind1 and so on.
func sqlKinds(t *testing.T, texts []string) *pgtest.Env {
	t.Helper()

	const tables = `CREATE TABLE amounts (amount bigint);
		CREATE TABLE documents (doc jsonb, value boolean);
		CREATE UNIQUE INDEX ON documents (((doc->'n')::int));
		INSERT INTO documents VALUES ('{"n": 1.5}', true)`

	return pgtest.New(t, pgtest.WithTables(tables), pgtest.WithPrograms(func(add func(string, task.Program)) {
		for i, sql := range texts {
			add(fmt.Sprint("kind", i), pgtest.SQL(t, sql))
		}
	}))
}

// amountRequest returns a request that has the amount in each place that the tests read.
func amountRequest(kind int, amount string) *txn.Attempt {
	payload := fmt.Sprintf(`{"n": %[1]s, "key": "n", "all": [%[1]s], "items": [{"n": %[1]s}], "by": {"a": %[1]s}}`, amount)
	a := pgtest.Attempt(fmt.Sprint("kind", kind), fmt.Sprint("tx-", kind, "-", amount), payload)
	a.Request.LocalArg = []byte(amount)

	return a
}

// A cast of the request's JSON to an integer refuses a fraction. For a whole
// number, the result is the one that psql gives, with the same names of columns.
func TestIntegerCastsRefuseFractions(t *testing.T) {
	t.Parallel()

	tests := []struct{ sql, want string }{
		{`INSERT INTO amounts VALUES ((@payload->'n')::bigint) RETURNING amount`, `{"amount":2}`},
		{`select(@payload -> 'n') :: INTEGER`, `{"int4":2}`},
		{`SELECT CAST(@payload #> '{items,0,n}' AS smallint)`, `{"int2":2}`},
		{`SELECT @payload['items'][0]['n']::pg_catalog.int8`, `{"int8":2}`},
		{`SELECT @local_arg::int`, `{"int4":2}`},
		{`SELECT ((@payload->'all')->-1)::int + (@payload->'all'-> -1)::int AS n`, `{"n":4}`},
		{"SELECT (@payload -- the key\n -> (@payload->>'key'))::int", `{"int4":2}`},
		{`SELECT coalesce(nullif(@payload->'n', 'null'), '0')::int`, `{"coalesce":2}`},
		{`SELECT jsonb_path_query_first(@payload, '$.n')::int AS n`, `{"n":2}`},
		{`SELECT 1 AS n WHERE 0 < (@payload->'n')::int LIMIT (@payload->'n')::int`, `{"n":1}`},
		{`SELECT sum((item->'n')::int) FROM jsonb_array_elements(@payload->'items') item`, `{"sum":2}`},
		{`SELECT (value->'n')::int AS n FROM jsonb_array_elements(@payload->'items')`, `{"n":2}`},
		{`SELECT n::int FROM jsonb_array_elements(@payload->'all') AS n GROUP BY n::int`, `{"n":2}`},
		{`SELECT e."V"::int FROM jsonb_each(@payload->'by') WITH ORDINALITY AS e (k, "V", i)`, `{"V":2}`},
		{
			`WITH p AS (SELECT @payload->'items' AS list)
			SELECT item['n']::int FROM (SELECT jsonb_array_elements(p.list) AS item FROM p) AS items`,
			`{"item":2}`,
		},
		{`SELECT (jsonb_array_elements(@payload->'items')->'n')::int`, `{"int4":2}`},
		{`SELECT (p->'n')::bigint FROM (SELECT @payload p) r`, `{"int8":2}`},
		{`SELECT n::int FROM (SELECT 1, @payload->'n' n FROM documents) r`, `{"n":2}`},
		{
			`WITH req(amount) AS (SELECT @payload->'n')
			INSERT INTO amounts SELECT amount::bigint FROM req RETURNING amount`,
			`{"amount":2}`,
		},
		{
			`WITH items(item) AS (SELECT jsonb_array_elements(@payload->'items')) SELECT (item->'n')::int FROM items`,
			`{"int4":2}`,
		},
		{`WITH r (k, n) AS NOT MATERIALIZED (SELECT * FROM jsonb_each(@payload->'by')) SELECT n::int FROM r`, `{"n":2}`},
		{`WITH r (n) AS (SELECT '0'::jsonb UNION SELECT @local_arg) SELECT sum(n::int) FROM r`, `{"sum":2}`},
		{`SELECT n::int FROM (SELECT least(1, 2), @payload->'n' AS other) AS r (a, n)`, `{"n":2}`},
		{`SELECT sum(n::int) FROM (VALUES (1, '0'), (2, @payload->'n')) r (a, n)`, `{"sum":2}`},
	}

	var texts []string
	for _, test := range tests {
		texts = append(texts, test.sql)
	}
	e := sqlKinds(t, texts)

	for i, test := range tests {
		o := e.Store.Run(t.Context(), amountRequest(i, "2"))
		if o.Err != nil || string(o.Transaction.Result) != test.want {
			t.Errorf("%s with 2: got %+v, want the result %s", test.sql, o, test.want)
		}

		for _, fraction := range []string{"1.5", "-0.004", "15e-1"} {
			o := e.Store.Run(t.Context(), amountRequest(i, fraction))
			if err, ok := errors.AsType[*txn.Error](o.Err); !ok || err.Code != txn.CodeRejected || err.Final {
				t.Errorf("%s with %s: got the error %v, want a refusal that is not final", test.sql, fraction, o.Err)
			}
		}
	}
}

// The guard against rounding refuses nothing else.
func TestOtherCastsStayAsTheyAre(t *testing.T) {
	t.Parallel()

	tests := []struct{ sql, amount, want string }{
		{`SELECT (@payload->'n')::bigint AS n`, "2.00", `{"n":2}`},
		{`SELECT (@payload->'n')::bigint AS n`, "9223372036854775807", `{"n":9223372036854775807}`},
		{`SELECT (@payload->'missing')::bigint AS n`, "1.5", `{"n":null}`},
		{`SELECT (@payload->'n')::numeric AS n`, "1.5", `{"n":1.5}`},
		{`SELECT round((@payload->'n')::numeric)::bigint AS n`, "1.5", `{"n":2}`},
		{`SELECT CASE WHEN @payload ? 'whole' THEN (@payload->'n')::int ELSE 0 END AS n`, "1.5", `{"n":0}`},
		{`SELECT jsonb_array_length(@payload->'all')::bigint AS n`, "1.5", `{"n":1}`},
		{`SELECT (@payload->'n' = '1.5')::int AS n`, "1.5", `{"n":1}`},
		{`SELECT d.value::int FROM documents d, jsonb_array_elements(@payload->'all') AS a`, "1.5", `{"value":1}`},
		{`WITH r (n) AS (SELECT @payload->'n') SELECT n::int FROM (SELECT n::numeric FROM r) s`, "1.5", `{"n":2}`},
		{`WITH r (p, n) AS (SELECT @payload, 1.5) SELECT n::int FROM r`, "1.5", `{"n":2}`},
		{`WITH r (n) AS (SELECT doc->'n', @payload FROM documents) SELECT n::int FROM r`, "1.5", `{"n":2}`},
		{`SELECT n::int FROM (SELECT @payload->'n' = '1.5', doc->'n' FROM documents) r (a, n)`, "1.5", `{"n":2}`},
		{`SELECT (d->'n')::int AS n FROM (SELECT *, @payload FROM documents) r (d, v, p)`, "1.5", `{"n":2}`},
		{`SELECT (doc->'n')::int AS n FROM documents WHERE EXISTS (SELECT @payload) AND (doc ? 'n')`, "1.5", `{"n":2}`},
		{
			`INSERT INTO documents VALUES (@payload) ON CONFLICT (((doc->'n')::int))
			DO UPDATE SET value = true RETURNING (doc->'n')::int AS n`,
			"2", `{"n":2}`,
		},
	}

	var texts []string
	for _, test := range tests {
		texts = append(texts, test.sql)
	}
	e := sqlKinds(t, texts)

	for i, test := range tests {
		o := e.Store.Run(t.Context(), amountRequest(i, test.amount))
		if o.Err != nil || string(o.Transaction.Result) != test.want {
			t.Errorf("%s with %s: got %+v, want the result %s", test.sql, test.amount, o, test.want)
		}
	}
}
