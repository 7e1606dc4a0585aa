//go:build full || long

package manual

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestAdoptTriggers: after the triggers of
// docs/publish.md#adopt-txsvc-in-an-existing-service, the statements of a role
// without rights on txsvc work as before, also those of ORMs. Each message is
// published, or is kept in the table unpublished.
func TestAdoptTriggers(t *testing.T) {
	t.Parallel()
	e := e2e.WithPublishing(servicetest.NewEnv(t), true)
	e.Start().Ready()
	e.AwaitTopic()

	owner := "owner_" + e.Group[2:]
	writer := "writer_" + e.Group[2:]
	named := strings.NewReplacer("'orders'", "'"+e.Topic+"'", "OWNER", owner, "WRITER", writer).Replace
	if _, err := e.DB.Exec(t.Context(), named(`CREATE ROLE OWNER LOGIN PASSWORD 'test';
		CREATE ROLE WRITER LOGIN PASSWORD 'test';
		GRANT CREATE ON SCHEMA public TO OWNER; SELECT txsvc.grant_publish('OWNER')`)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := e.DB.Exec(context.Background(),
			named(`DROP OWNED BY OWNER, WRITER; DROP ROLE OWNER, WRITER`)); err != nil {
			t.Error(err)
		}
	})

	// as returns the database's URL for a role, and a function that runs
	// statements as that role and checks their command tag.
	as := func(role string) (string, func(sql, want string)) {
		u, err := url.Parse(e.DatabaseURL)
		if err != nil {
			t.Fatal(err)
		}
		u.User = url.UserPassword(role, "test")

		conn, err := pgx.Connect(t.Context(), u.String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close(context.Background()) })

		return u.String(), func(sql, want string) {
			t.Helper()
			if tag, err := conn.Exec(t.Context(), named(sql)); err != nil || !strings.HasPrefix(tag.String(), want) {
				t.Errorf("%s: got %q (%v), want %q", sql, tag, err, want)
			}
		}
	}

	_, own := as(owner)
	database, write := as(writer)
	own(`CREATE TABLE shop_order (id bigint PRIMARY KEY, total bigint, note json);
		CREATE TABLE outbox (id bigserial PRIMARY KEY, topic varchar(255), key varchar(255), payload text);
		CREATE TABLE outboxevent (id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
		aggregatetype varchar(255), aggregateid varchar(255), type varchar(255), payload jsonb);
		GRANT ALL ON shop_order, outbox, outbox_id_seq, outboxevent TO WRITER;
		INSERT INTO outbox (topic, key, payload) VALUES ('orders', 'k', 'left by the relay')`, "")

	for _, name := range []string{"changes.sql", "outbox.sql", "debezium.sql"} {
		recipe, err := os.ReadFile(publishExamples + name)
		if err != nil {
			t.Fatal(err)
		}
		own(string(recipe), "")
	}

	want := []string{"left by the relay"}
	change := func(op, before, after string) string {
		return fmt.Sprintf(`{"op" : %q, "before" : %s, "after" : %s}`, op, before, after)
	}
	const row, changed = `{"id":1,"total":null,"note":"\u0000"}`, `{"id":1,"total":2,"note":"\u0000"}`
	const again = `INSERT INTO outbox (topic, key, payload) VALUES ('orders', 'k', 'again')`

	write(`INSERT INTO shop_order (id, note) VALUES (1, '"\u0000"')`, "INSERT 0 1")
	write(`UPDATE shop_order SET total = 2`, "UPDATE 1")
	write(`DELETE FROM shop_order`, "DELETE 1")
	want = append(want, change("INSERT", "null", row), change("UPDATE", row, changed),
		change("DELETE", changed, "null"))

	for range 2 {
		own(`TRUNCATE outbox RESTART IDENTITY`, "TRUNCATE")
		write(again, "INSERT 0 1")
	}

	// One transaction, so a relay would see one row.
	own(again+`; TRUNCATE outbox RESTART IDENTITY; `+again, "INSERT 0 1")
	write(again+`; DELETE FROM outbox`, "DELETE 2")
	write(`BEGIN; `+again+`; ROLLBACK`, "ROLLBACK")
	write(`INSERT INTO outbox (topic) VALUES ('orders') RETURNING id`, "INSERT 0 1")
	write(`INSERT INTO outboxevent (aggregatetype, type) VALUES ('orders', ' no || tag') RETURNING id`, "INSERT 0 1")
	write(`INSERT INTO outboxevent (aggregatetype, aggregateid, type, payload)
		VALUES ('orders', 'k', 'placed', '{"from":  "Debezium"}')`, "INSERT 0 1")
	want = append(want, "again", "again", "again", "null", "null", `{"from": "Debezium"}`)

	// These cannot be messages.
	write(`INSERT INTO shop_order (id, note) VALUES (2, to_json(repeat('x', 5000000)))`, "INSERT 0 1")
	write(`INSERT INTO outbox (topic, payload) VALUES ('unknown', 'kept'), ('orders', '')`, "INSERT 0 2")
	write(`INSERT INTO outboxevent (aggregatetype) VALUES ('unknown')`, "INSERT 0 1")
	own(`SELECT FROM unpublished`, "SELECT 4")

	// The binding of the table's owner holds for each writer, and its refusals
	// fail no statement either.
	e.Exec(named(`SELECT txsvc.grant_publish('OWNER', topics => '{other}')`))
	write(`INSERT INTO shop_order (id) VALUES (3); INSERT INTO outboxevent (aggregatetype) VALUES ('orders'); `+again,
		"INSERT 0 1")
	own(`SELECT FROM unpublished WHERE reason LIKE '%OWNER may not publish to the topic%'`, "SELECT 3")
	e.Exec(named(`SELECT txsvc.grant_publish('OWNER', topics => array['orders'])`))

	hibernate, err := devstack.Classpath(t.Context(), "hibernate-7.4.18", func(step string) { t.Log(step) },
		devstack.Artifact{Group: "org.hibernate.orm", Name: "hibernate-core", Version: "7.4.18.Final"})
	if err != nil {
		t.Fatal(err)
	}
	driver, jdbcURL := e2e.JDBC(t, database)
	classes := t.TempDir()

	for _, program := range [][]string{
		{"python-shop", "testdata/orms/orms.py", database, e.Topic},
		{
			"javac", "-J-XX:TieredStopAtLevel=1", "-Xlint:all,-path,-classfile", "-Werror",
			"-proc:none", "-cp", hibernate, "-d", classes, "testdata/orms/Orms.java",
		},
		{"java", "-XX:TieredStopAtLevel=1", "-cp", classes + ":" + hibernate + ":" + driver, "Orms", jdbcURL, e.Topic},
	} {
		if out, err := await.Command(t, program[0], program[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", program[0], err, servicetest.Tail(string(out), 4000))
		}
	}

	want = append(want, "django", "sqlalchemy", `"sqlalchemy"`, "hibernate", `"hibernate"`,
		change("INSERT", "null", `{"id":1541815603606036481,"total":900,"note":null}`))
	awaitBodies(e, want)
	own(`SELECT FROM outbox_new`, "SELECT 0")
}
