package published_test

import (
	"slices"
	"testing"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// oddTexts has each character up to U+00FF in each position, the texts that have rules
// of their own, and lengths around the limits.
const oddTexts = `CREATE TABLE odd AS
	SELECT format(form, chr(c)) AS text
		FROM generate_series(1, 255) AS c, unnest('{%s,a%s,%sa,a%sb,%1$s%1$s}'::text[]) AS form
	UNION ALL SELECT unnest(ARRAY[NULL, '', 'usual', E'a\n', E'a\n\x01', '東'])
	UNION ALL SELECT repeat(letter, n) FROM unnest('{a,ü}'::text[]) AS letter,
		unnest('{63,64,127,128,255,256,1000,1001,9900,30720}'::int[]) AS n`

// TestPlainFieldsAreValid: txsvc.has_plain_fields and txsvc.needs_claim let no message
// skip a check that would refuse it, and let usual ones skip the checks.
func TestPlainFieldsAreValid(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	e.Exec(oddTexts)

	names, prefixes := txn.ReservedNames()
	e.Exec(`INSERT INTO odd SELECT name || suffix FROM unnest($1::text[]) AS name, unnest('{"",x}'::text[]) AS suffix`,
		slices.Concat(names, prefixes))
	e.Exec(`CREATE TABLE fields (tag text, keys text[], properties jsonb, selector_arg jsonb,
			parent text DEFAULT repeat('p', 319));
		INSERT INTO fields (parent) SELECT text FROM odd;
		INSERT INTO fields (tag) SELECT text FROM odd;
		INSERT INTO fields (keys) SELECT ARRAY[text] FROM odd UNION ALL SELECT ARRAY[['a', text], ['b', 'c']] FROM odd;
		INSERT INTO fields (keys) SELECT array_fill('a'::text, ARRAY[n]) FROM unnest('{0,1000,16000}'::int[]) AS n;
		INSERT INTO fields (properties) SELECT jsonb_build_object('a', 'b', text, 'c') FROM odd WHERE text IS NOT NULL;
		INSERT INTO fields (properties) SELECT jsonb_build_object('a', 'b', 'name', text) FROM odd;
		INSERT INTO fields (properties) SELECT format(form, value)::jsonb
			FROM unnest(ARRAY['1', 'null', 'true', '"a"', '[]', '["a"]', '{}', '{"a": "b"}', '[{"a": "b"}]']) AS value,
				unnest(ARRAY['%s', '{"name": %s}']) AS form;
		INSERT INTO fields (selector_arg) VALUES ('1e40000');
		INSERT INTO fields VALUES (repeat('a', 127), array_fill('a'::text, '{1000}'),
			jsonb_build_object('name', repeat('a', 9950)), NULL)`)

	// The shard key, the body and the id are the largest that the callers let pass.
	e.Exec(`SELECT txsvc.check_message(repeat('🚚', 255), repeat('x', 4000000)::bytea,
			tag, keys, properties, selector_arg, repeat('i', 255), parent)
		FROM fields WHERE txsvc.has_plain_fields(tag, keys, properties, selector_arg, parent)`)

	// txsvc.claim_id refuses invalid ids, those of a tenant, and generated ones.
	declareTopics(e)
	e.Exec(`INSERT INTO txsvc.tenants (name) VALUES ('a');
		INSERT INTO odd SELECT txsvc.publish('plain', 'k', 'x');
		SELECT txsvc.claim_id('txsvc.publish', current_user, NULL, text)
		FROM odd WHERE text IS NOT NULL AND txsvc.needs_claim(text) IS NOT TRUE`)

	if !pgtest.Value[bool](e, `SELECT txsvc.has_plain_fields('placed', ARRAY[gen_random_uuid()::text],
		'{"contentType": "application/json", "X-City": "東京"}', NULL, 'acme/order-7')
		AND txsvc.needs_claim('order:7.paid') IS NOT TRUE`) {
		t.Error("usual fields are not plain")
	}
}

// TestPlainCallsAreValid: txsvc.is_plain_call lets no call skip txsvc.admit that this
// function would refuse, or in which it would find a tenant. TestBindings has the roles.
func TestPlainCallsAreValid(t *testing.T) {
	t.Parallel()
	e := pgtest.New(t)
	e.Exec(oddTexts)
	e.Exec(`CREATE TABLE calls (shard_key text DEFAULT E'k\t', body bytea DEFAULT 'x',
			proxied boolean DEFAULT false, selector text DEFAULT '{"type":"hash"}', binds boolean DEFAULT false);
		INSERT INTO calls (shard_key) SELECT text FROM odd;
		INSERT INTO calls (body) SELECT repeat('x', n)::bytea FROM unnest('{NULL,0,1,4000000,4192256}'::int[]) AS n;
		INSERT INTO calls (proxied) VALUES (true);
		INSERT INTO calls (selector) VALUES ('{"type":"java_hash","key_type":"int"}');
		INSERT INTO calls (proxied, selector, binds) VALUES (NULL, NULL, NULL)`)

	const plainCalls = `FROM calls WHERE txsvc.is_plain_call(current_user, shard_key, body, proxied, selector, binds)`
	const admit = `txsvc.admit(current_user, 't', shard_key, body, NULL, NULL, NULL, NULL, NULL, proxied, selector, binds)`

	// 253 characters pass in 5 forms, and so do 13 other shard keys and 2 bodies.
	const usual = 253*5 + 13 + 2
	for setting, want := range map[string]int{
		`txsvc.tenant = ''`:          usual,
		`txsvc.tenant = 'acme'`:      0,
		`txsvc.parent = 'order-1'`:   usual,
		`txsvc.key_topics = ',a,b,'`: 0,
		`transaction_read_only = on`: 0,
	} {
		tx, err := e.Side.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		var got, tenants int
		if _, err = tx.Exec(t.Context(), `SET LOCAL `+setting); err == nil {
			err = tx.QueryRow(t.Context(), `SELECT count(*), count(`+admit+`) `+plainCalls).Scan(&got, &tenants)
		}
		_ = tx.Rollback(t.Context())

		if err != nil || got != want || tenants != 0 {
			t.Errorf("%s: got %d plain calls, %d with a tenant, and %v; want %d", setting, got, tenants, err, want)
		}
	}
}
