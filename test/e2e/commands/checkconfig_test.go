package commands

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

// Without a database, check-config reports everything that it can find out
// alone. With a database, it also checks the rest. Both report the place of
// each mistake, and what they did not check.
func TestCheckConfigTellsPlaces(t *testing.T) {
	t.Parallel()
	url := stacktest.NewMigrated(t)
	const (
		ok = "not checked: whether the topics exist and can be used (add --topics), " +
			"whether PostgreSQL accepts the SQL (add --database)\n"
		okDB = "not checked: whether the topics exist and can be used (add --topics), " +
			"the bodies of functions and triggers, names and rights in statements that neither query nor change rows\n"
	)

	for _, tt := range []struct{ name, text, plain, database string }{
		{
			"good",
			"kinds:\n  a: {topic: t, local: {sql: \"insert into orders (id, customer, currency, total_minor) " +
				"values (@id, @shard_key, 'EUR', 1) returning id\"}}\n",
			ok,
			okDB,
		},
		{
			"misspelt",
			"kinds:\n  a:\n    topic: t\n    local:\n      sql: |\n        select 1;\n        selct 2\n",
			".yaml:7:9: kinds.a.local.sql: no statement of PostgreSQL begins with SELCT; is SELECT meant?",
			"",
		},
		{
			"vacuum",
			"kinds:\n  a: {topic: t, local: {sql: vacuum}}\n",
			".yaml:2:30: kinds.a.local.sql: VACUUM is not allowed",
			"",
		},
		{
			"index",
			"kinds:\n  a: {topic: t, local: {sql: create index concurrently on t (a)}}\n",
			".yaml:2:30: kinds.a.local.sql: CREATE with CONCURRENTLY is not allowed",
			"",
		},
		{
			"topic",
			"topics: {refunds: {}}\nkinds:\n  a: {topic: refund, local: {sql: select 1}}\n",
			".yaml:3:14: kinds.a.topic: the topic refund is not declared in topics; refunds is",
			"",
		},
		{
			"table",
			"kinds:\n  a: {topic: t, local: {sql: 'select @id; select * from nosuch'}}\n",
			ok,
			`.yaml:2:57: kinds.a.local.sql: relation "nosuch" does not exist`,
		},
		{
			"type",
			"kinds:\n  a:\n    topic: t\n    local:\n      sql: |\n" +
				"        select @payload->>'x',\n          @shard_key + 1\n",
			ok,
			".yaml:7:22: kinds.a.local.sql: operator does not exist: text + integer",
		},
		{
			"service's own",
			"kinds:\n  a: {topic: t, local: {sql: 'select id from transactions'}}\n",
			ok,
			`.yaml:2:46: kinds.a.local.sql: relation "transactions" does not exist`,
		},
		{
			"check",
			"kinds:\n  a:\n    topic: t\n    local:\n      sql:\n" +
				"        - check: select 1 from orders where id = @shard_key and nosuch > 1\n          message: no\n        - select 1\n",
			ok,
			`.yaml:6:65: kinds.a.local.sql[0].check: column "nosuch" does not exist`,
		},
		{
			"good check",
			"kinds:\n  a:\n    topic: t\n    local:\n      sql:\n" +
				"        - {check: select 1 from orders where id = @shard_key for update, message: no}\n        - select 1\n",
			ok,
			okDB,
		},
		{
			"check that cannot be one",
			"kinds:\n  a:\n    topic: t\n    local:\n      sql:\n" +
				"        - check: \"select 1 as a, 2 as a for update of x\"\n          message: no\n",
			ok,
			"kinds.a.local.sql[0].check: ",
		},
		{
			"function",
			"kinds:\n  a: {topic: t, local: {sql: 'select nosuch(@payload)'}}\n",
			ok,
			".yaml:2:38: kinds.a.local.sql: function nosuch(jsonb) does not exist",
		},
		{
			"function of txsvc",
			"kinds:\n  a: {topic: t, local: {sql: 'select txsvc.publsh(@id)'}}\n",
			ok,
			"kinds.a.local.sql: function txsvc.publsh(text) does not exist",
		},
		{
			"result",
			"kinds:\n  a: {topic: t, local: {sql: 'select 1 as a for update of orders'}}\n",
			ok,
			`kinds.a.local.sql: `,
		},
	} {
		file := filepath.Join(t.TempDir(), "kinds.yaml")
		if err := os.WriteFile(file, []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}

		out, err := servicetest.Command(t, nil, "check-config", file)
		if (err == nil) != (tt.plain == ok) || !strings.Contains(out, tt.plain) {
			t.Errorf("%s: got %s (%v), want %s", tt.name, out, err, tt.plain)
		}

		if tt.plain != ok {
			continue
		}
		out, err = servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + url}, "check-config", "--database", file)
		if (err == nil) != (tt.database == okDB) || !strings.Contains(out, tt.database) {
			t.Errorf("%s, with the database: got %s (%v), want %s", tt.name, out, err, tt.database)
		}
	}

	out, err := servicetest.Command(t, nil, "check-config", "--database=postgres://x:hunter2@127.0.0.1:1/x",
		"../../../internal/config/dev.yaml")
	if err == nil || !strings.Contains(out, "connecting to the database") || strings.Contains(out, "hunter2") {
		t.Errorf("a database that is not there: got %s (%v), want an error without the password", out, err)
	}

	out, err = servicetest.Command(t, []string{"TXSVC_DATABASE_URL=" + stacktest.NewDatabase(t)}, "check-config",
		"--database", "../../../internal/config/dev.yaml")
	const want = `dev.yaml:26:21: kinds.payment.capture.local.sql: relation "payments" does not exist`
	if err == nil || !strings.Contains(out, want) {
		t.Errorf("an empty database: got %s (%v), want an error at the statement", out, err)
	}
}

// check-config refuses the reserved paths for a kind. It accepts those of all
// other routes.
func TestCheckConfigRefusesPathsOfTheAPI(t *testing.T) {
	t.Parallel()
	document, err := os.ReadFile("../../../openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}

	taken := map[string]bool{"/v1/audit/exports": false, "/v1/brokers": false}
	ofFirstRelease := regexp.MustCompile(`^/v1/(transactions|messages|routes|topics|kinds)`)
	for _, m := range regexp.MustCompile(`(?m)^  (/v1/\S+):$`).FindAllStringSubmatch(string(document), -1) {
		path := strings.NewReplacer("{", "", "}", "").Replace(m[1])
		taken[path] = ofFirstRelease.MatchString(m[1])
	}
	if _, listed := taken["/v1/audit"]; !listed {
		t.Fatalf("got the paths %v, want /v1/audit among them", taken)
	}

	file := filepath.Join(t.TempDir(), "kinds.yaml")
	for path, refused := range taken {
		text := "kinds:\n  a: {path: " + path + ", topic: t, local: {sql: select 1}}\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		out, err := servicetest.Command(t, nil, "check-config", file)
		if (err != nil) != refused || refused && !strings.Contains(out, "kinds.yaml:2:13: kinds.a.path: ") {
			t.Errorf("%s: got %s (%v), want a refusal at the path: %t", path, out, err, refused)
		}
	}
}
