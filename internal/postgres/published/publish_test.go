package published_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/pgtest"
)

// newEnv returns a database that knows the topics "plain" and "lines". Only
// "lines" is ordered.
func newEnv(t *testing.T, opts ...pgtest.Option) *pgtest.Env {
	t.Helper()
	e := pgtest.New(t, opts...)
	declareTopics(e)

	return e
}

func declareTopics(e *pgtest.Env) {
	e.T.Helper()

	err := e.Store.Declare(e.T.Context(), []txn.DeclaredTopic{
		{Name: "plain", Selector: "hash"},
		{Name: "lines", Ordered: true, Selector: "hash"},
	})
	if err != nil {
		e.T.Fatal(err)
	}
}

// publish publishes a message, and returns its id.
func publish(e *pgtest.Env, arguments string) string {
	e.T.Helper()
	return pgtest.Value[string](e, `SELECT txsvc.publish(`+arguments+`)`)
}

// take takes the waiting messages of a topic, like the process that sends them.
func take(e *pgtest.Env, topic string) (taken []txn.Publication) {
	e.T.Helper()
	taken, err := takeFrom(e, e.Store, topic, 100, toFirstQueue)
	if err != nil {
		e.T.Fatal(err)
	}
	return taken
}

// taker is a process that takes messages.
type taker interface {
	TakePublished(ctx context.Context, topics []string, limit int, route func([]txn.Publication)) (txn.Taken, error)
}

// takeFrom lets a process take messages of one topic.
func takeFrom(
	e *pgtest.Env, process taker, topic string, limit int, route func([]txn.Publication),
) ([]txn.Publication, error) {
	taken, err := process.TakePublished(e.T.Context(), []string{topic}, limit, route)
	return slices.Concat(taken.ByTopic...), err
}

func toFirstQueue(all []txn.Publication) {
	for i := range all {
		all[i].Route = txn.Route{Queue: txn.Queue{Broker: "broker-a", ID: i % 2}, Selector: "hash", Reason: "the first"}
		all[i].Message.Queue = all[i].Route.Queue
	}
}

// TestBodies: consumers get text and bytea unchanged, and JSON as PostgreSQL
// prints it. A literal counts as text.
func TestBodies(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	want := make(map[string]string)
	for body, bytes := range map[string]string{
		`'{"a":  1}'`:               `{"a":  1}`,
		`'{"a":  1}'::text`:         `{"a":  1}`,
		`'{"a":  1}'::varchar`:      `{"a":  1}`,
		`'{"b": 1, "a":  1}'::json`: `{"b": 1, "a":  1}`,
		`'{"b":1,"a":  1}'::jsonb`:  `{"a": 1, "b": 1}`,
		`'\x00ff10'::bytea`:         "\x00\xff\x10",
		`'Grüße 😀'`:                 "Grüße 😀",
	} {
		want[publish(e, `'plain', 'k', `+body)] = bytes
	}

	got := make(map[string]string)
	for _, p := range take(e, "plain") {
		got[p.Message.TxID] = string(p.Message.Body)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("bodies by id (-want +got):\n%s", diff)
	}
}

// hugeNumbers is 81 kB of JSON that PostgreSQL cannot print, because the text
// would have more than 1 GB.
const hugeNumbers = `('[' || repeat('1e131071,', 9000) || '1]')::jsonb`

// TestRefusals: a mistake in the arguments fails the caller's transaction with
// a SQLSTATE of its own, and the message names the argument.
func TestRefusals(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	publish(e, `'plain', 'k', 'first', id => 'taken'`)
	e.CommitOrders("a-kinds")

	for _, tc := range []struct{ arguments, state, names string }{
		{`'Plain', 'k', 'x'`, "TX020", "topic 'Plain'"},
		{`NULL, 'k', 'x'`, "TX020", "topic null"},
		{`'plain', '', 'x'`, "TX021", "shard_key"},
		{`'plain', NULL, 'x'`, "TX021", "shard_key"},
		{`'plain', repeat('ä', 256), 'x'`, "TX021", "shard_key"},
		{`'plain', E'a\x01', 'x'`, "TX021", "shard_key"},
		{`'plain', 'k', ''`, "TX022", "body"},
		{`'plain', 'k', NULL::jsonb`, "TX022", "body"},
		{`'plain', 'k', 'x', tag => 'a||b'`, "TX023", "tag"},
		{`'plain', 'k', 'x', tag => ' a'`, "TX023", "tag"},
		{`'plain', 'k', 'x', tag => repeat('a', 128)`, "TX023", "tag"},
		{`'plain', 'k', 'x', keys => '{a,b c}'`, "TX024", "keys[2]"},
		{`'plain', 'k', 'x', keys => '{NULL}'`, "TX024", "keys[1]"},
		{`'plain', 'k', 'x', properties => '[]'`, "TX025", "properties"},
		{`'plain', 'k', 'x', properties => '{"a": 1}'`, "TX025", "properties.a"},
		{`'plain', 'k', 'x', properties => '{"a": ""}'`, "TX025", "properties.a"},
		{`'plain', 'k', 'x', properties => jsonb_build_object('a', repeat('x', 31000))`, "TX025", "properties"},
		{`'plain', 'k', 'x', properties => jsonb_build_object('a', ` + hugeNumbers + `)`, "TX025", "properties.a"},
		{`'plain', 'k', 'x', keys => array_fill('a'::text, '{1000000}')`, "TX025", "properties and keys"},
		{`'plain', 'k', 'x', selector_arg => '1e131071'`, "TX029", "selector_arg"},
		{`'plain', 'k', 'x', selector_arg => ` + hugeNumbers, "TX029", "selector_arg"},
		{`'plain', 'k', 'x', selector_arg => to_jsonb(repeat('x', 10000000))`, "TX029", "selector_arg"},
		{`'plain', 'k', repeat('x', 4192300)`, "TX026", "body"},
		{`'plain', 'k', 'x', id => 'a b'`, "TX027", "id"},
		{`'plain', 'k', 'x', id => ''`, "TX027", "id"},
		{`'plain', 'k', 'x', id => '..'`, "TX027", "id"},
		{`'plain', 'k', 'second', id => 'taken'`, "TX028", "id"},
		{`'plain', 'other', 'first', id => 'taken'`, "TX028", "id"},
		{`'plain', 'k', '{}', id => 'a-kinds'`, "TX028", "id"},
	} {
		_, err := e.Side.Exec(t.Context(), `SELECT txsvc.publish(`+tc.arguments+`)`)
		refused, ok := errors.AsType[*pgconn.PgError](err)
		if !ok || refused.Code != tc.state || !strings.HasPrefix(refused.Message, "txsvc.publish: "+tc.names) {
			t.Errorf("%s: got %v, want %s about %s", tc.arguments, err, tc.state, tc.names)
		}
	}

	if n := len(take(e, "plain")); n != 1 {
		t.Errorf("%d messages wait, want the first one", n)
	}
}

// TestReservedProperties: txsvc.publish refuses the same property names as the API.
func TestReservedProperties(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	names, prefixes := txn.ReservedNames()
	for _, prefix := range prefixes {
		names = append(names, prefix+"x")
	}

	for _, name := range names {
		_, err := e.Side.Exec(t.Context(), `SELECT txsvc.publish('plain', 'k', 'x',
			properties => jsonb_build_object($1::text, 'x'))`, name)
		if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "TX025" ||
			!strings.Contains(refused.Message, name+": the name is reserved") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// TestSameID: two calls with the same id and content publish one message.
func TestSameID(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	const message = `'plain', 'k', '{"a": 1}'::jsonb, tag => 't', properties => '{"p": "q"}', id => 'order-1'`
	for range 2 {
		if id := publish(e, message); id != "order-1" {
			t.Errorf("got the id %s", id)
		}
	}

	taken := take(e, "plain")
	if len(taken) != 1 || taken[0].Message.TxID != "order-1" {
		t.Fatalf("got %+v, want one message", taken)
	}
	if err := e.Store.FinishPublished(t.Context(), []string{"plain"}, taken, taken[0].CreatedAt, nil); err != nil {
		t.Fatal(err)
	}

	publish(e, message)
	if again := take(e, "plain"); len(again) > 0 {
		t.Errorf("it is sent again after it was visible: %+v", again)
	}
	if got := e.Find("order-1"); got.Delivery != txn.DeliveryDelivered || got.Kind != txn.PublishKind ||
		got.Route.Queue.Broker != "broker-a" {
		t.Errorf("got %+v", got)
	}
}

// TestOnlyWhatCommits: savepoints, blocks with exceptions, triggers and
// prepared transactions only publish what they commit.
func TestOnlyWhatCommits(t *testing.T) {
	t.Parallel()
	e := newEnv(t, pgtest.WithTables(`
		CREATE TABLE inner_rows (n int);
		CREATE TABLE outer_rows (n int);
		CREATE FUNCTION publish_inner() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			PERFORM txsvc.publish('plain', 'k', 'inner ' || NEW.n);
			RETURN NEW;
		END $$;
		CREATE FUNCTION publish_outer() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			PERFORM txsvc.publish('plain', 'k', 'outer ' || NEW.n);
			INSERT INTO inner_rows VALUES (NEW.n);
			RETURN NEW;
		END $$;
		CREATE TRIGGER t AFTER INSERT ON inner_rows FOR EACH ROW EXECUTE FUNCTION publish_inner();
		CREATE TRIGGER t AFTER INSERT ON outer_rows FOR EACH ROW EXECUTE FUNCTION publish_outer();`))

	e.Exec(`BEGIN;
		INSERT INTO outer_rows VALUES (1);
		SAVEPOINT s;
		INSERT INTO outer_rows VALUES (2);
		ROLLBACK TO s;
		INSERT INTO outer_rows VALUES (3);
		COMMIT`)
	e.Exec(`BEGIN; INSERT INTO outer_rows VALUES (4); ROLLBACK`)
	e.Exec(`DO $$ BEGIN
		BEGIN INSERT INTO outer_rows VALUES (5); PERFORM 1/0; EXCEPTION WHEN division_by_zero THEN NULL; END;
		INSERT INTO outer_rows VALUES (6);
	END $$`)

	var got []string
	for _, p := range take(e, "plain") {
		got = append(got, string(p.Message.Body))
	}
	if want := []string{"outer 1", "inner 1", "outer 3", "inner 3", "outer 6", "inner 6"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReadOnly(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	_, err := e.Side.Exec(t.Context(), `BEGIN READ ONLY; SELECT txsvc.publish('plain', 'k', 'x')`)
	if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "25006" ||
		!strings.Contains(refused.Message, "txsvc.publish: this transaction is read-only") {
		t.Errorf("got %v", err)
	}
}

// TestKeyLock: a publisher takes the same lock as ordered kinds, and gets a
// sequence number after theirs.
func TestKeyLock(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	sql, args := rows.LockFirstKeys([]rows.OrderedKey{{Topic: "lines", ShardKey: "k"}})
	release := e.Lock(sql, args...)
	published := make(chan string)
	go func() {
		var id string
		_ = e.Side.QueryRow(t.Context(), `SELECT txsvc.publish('lines', 'k', 'x')`).Scan(&id)
		published <- id
	}()
	e.AwaitWaiters(1)

	publish(e, `'lines', 'other', 'x'`)
	publish(e, `'plain', 'k', 'x'`)
	release()
	if id := pgtest.Wait(t, "message", published); id == "" {
		t.Error("nothing was published")
	}
}

// TestPublisher: a role with txsvc.grant_publish may publish, and nothing else.
func TestPublisher(t *testing.T) {
	t.Parallel()
	e := newEnv(t)
	role := "shop_" + strings.ToLower(rand.Text())
	e.Exec(`CREATE ROLE ` + role + `; SELECT txsvc.grant_publish('` + role + `')`)
	as := func(statement string) error {
		_, err := e.Side.Exec(t.Context(), `BEGIN; SET LOCAL ROLE `+role+`; `+statement+`; COMMIT`)
		if err != nil {
			_, _ = e.Side.Exec(t.Context(), `ROLLBACK`)
		}
		return err
	}

	for _, body := range []string{`'x'`, `'{}'::json`, `'{}'::jsonb`, `'x'::bytea`} {
		if err := as(`SELECT txsvc.publish('lines', 'k', ` + body +
			`, tag => 't', id => 'id-' || md5(random()::text))`); err != nil {
			t.Errorf("%s: %v", body, err)
		}
	}

	for _, statement := range []string{
		`SELECT FROM txsvc.published`,
		`SELECT FROM txsvc.transactions`,
		`DELETE FROM txsvc.topics`,
		`SELECT txsvc.grant_publish(current_user)`,
		`SELECT txsvc.reuse_id('', '', '', '', '', '', '{}', '{}', '', now())`,
		`SELECT nextval('txsvc.seq')`,
	} {
		refused, ok := errors.AsType[*pgconn.PgError](as(statement))
		if !ok || refused.Code != "42501" {
			t.Errorf("%s: got %v, want a missing permission", statement, refused)
		}
	}
}

// TestMessageIDs: all ids differ, and RocketMQ's tools can read their time.
func TestMessageIDs(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	ids := pgtest.Value[[]string](e, `SELECT array_agg(txsvc.publish('plain', 'k', n::text))
		FROM generate_series(1, 1000) n`)
	seen := make(map[string]bool)
	for _, id := range ids {
		seen[id] = true
	}
	if len(seen) != len(ids) || len(ids[0]) != 32 {
		t.Errorf("%d ids are different, like %s", len(seen), ids[0])
	}

	ago := pgtest.Value[float64](e, fmt.Sprintf(`SELECT extract(epoch FROM clock_timestamp() - (date_trunc('month',
		clock_timestamp(), 'UTC')
		+ ('x' || substr('%s', 21, 8))::bit(32)::bigint * interval '1 ms'))::float8`, ids[0]))
	if ago < -0.001 || ago > 20 {
		t.Errorf("the id %s says that it was made %.3f s ago", ids[0], ago)
	}
}

// TestTenant: a session's tenant owns the messages that it publishes, and has
// its own set of ids.
func TestTenant(t *testing.T) {
	t.Parallel()
	e := newEnv(t)

	e.Exec(`SELECT set_config('txsvc.tenant', 'acme', false);
		SELECT txsvc.publish('plain', 'k', 'x', id => 'order-1');
		SELECT txsvc.publish('plain', 'k', 'y');
		RESET txsvc.tenant`)
	_, err := e.Side.Exec(t.Context(), `SELECT txsvc.publish('plain', 'k', 'x', id => 'acme/order-2')`)
	if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "TX027" {
		t.Errorf("an id of the tenant without it: got %v", err)
	}

	publish(e, `'plain', 'k', 'x', id => 'other/order-2'`)
	taken := take(e, "plain")
	if len(taken) != 3 || taken[0].Message.TxID != "acme/order-1" ||
		taken[1].Message.TxID != "acme/"+taken[1].Message.UniqKey {
		t.Fatalf("got %+v", taken)
	}
	if got := e.Find(taken[1].Message.TxID); got.Tenant != "acme" || got.ClientID() != taken[1].Message.UniqKey {
		t.Errorf("got %+v", got)
	}

	finish(e, e.Store, "plain", taken)
	if got := e.Find("acme/order-1"); got.Tenant != "acme" || got.Delivery != txn.DeliveryDelivered {
		t.Errorf("got %+v", got)
	}
}
