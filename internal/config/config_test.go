package config_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/fstest"
	"time"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/txsvc/txsvc/internal/config"
	"github.com/txsvc/txsvc/internal/localtx/sqlstate"
	"github.com/txsvc/txsvc/internal/localtx/sqltext"
	"github.com/txsvc/txsvc/internal/selector"
	"github.com/txsvc/txsvc/internal/txn"
)

var schemas = fstest.MapFS{
	"schemas/order.json":  {Data: []byte(`{"type":"object"}`)},
	"schemas/broken.json": {Data: []byte(`{"type":`)},
}

func parse(text string) (*config.File, error) {
	return config.Parse("kinds.yaml", []byte(text), schemas, selector.Registry{})
}

const fullConfig = `
# Comments and order do not matter.
kinds:
  order.create:
    path: /v1/orders
    topic: orders
    tag: created
    schema: ./schemas/order.json
    local:
      handler: orders
    selector: {type: java_hash}
    ordered: false
    delivery: half
    fallback: reject
    immunity: 10s
    timeout: 1500ms
    result_limit: 1MiB
    fixed_tag: true
    messages:
      - {topic: notes}
      - topic: stock
        each: /payload/items
        shard_key: /item/sku
        tag: taken
        keys: [/payload/customer]
        properties: {source: shop}
  "note":
    topic: notes
    fallback: outbox
    local: {sql: "insert into notes (id) values (@id); select 1 -- one line"}
  checked:
    topic: notes
    local:
      isolation: serializable
      lock_timeout: 200ms
      public_hints: true
      errors: {"23503": reject, P0: not_now, 55P03: retry, "22": fail}
      sql:
        - check: select 1
          message: never
          final: false
        - insert into notes (id) values (@id); select 2
        - {check: select 3, message: no, reason: out_of_stock}
  notes_2.add-all:
    topic: notes
    selector: {type: hash}
    ordered: true
    delivery: outbox
    body: result
    local:
      sql:
        - insert into notes (id) values (@id)
        - |
          insert into words (word)
          select jsonb_array_elements_text(@payload->'words');
          select count(*) from words
topics:
  notes:
    selector:
      type: round_robin
  other%topic|X: {}
  orders: {}
  stock: {}
`

func TestParse(t *testing.T) {
	got, err := parse(fullConfig)
	if err != nil {
		t.Fatal(err)
	}

	insert := sqltext.Statement{Text: "insert into notes (id) values (($1::text))", Args: []string{"id"}}
	want := &config.File{
		Kinds: map[string]config.Kind{
			"order.create": {
				Kind: txn.Kind{
					Name:        "order.create",
					Path:        "/v1/orders",
					Destination: txn.Destination{Topic: "orders"},
					Tag:         "created",
					Immunity:    10 * time.Second,
					Timeout:     1500 * time.Millisecond,
					Options: txn.Options{
						Via:         "half",
						Fallback:    "reject",
						Body:        "payload",
						FixedTag:    true,
						ResultLimit: 1 << 20,
						Messages: []txn.MessageRule{
							{Topic: "notes", ShardKey: "/shard_key", Body: "/payload"},
							{
								Topic:      "stock",
								Each:       "/payload/items",
								ShardKey:   "/item/sku",
								Tag:        "taken",
								Keys:       []string{"/payload/customer"},
								Properties: map[string]string{"source": "shop"},
								Body:       "/item",
							},
						},
					},
				},
				Selector: selector.Spec{Type: "java_hash"}, Local: config.Local{Handler: "orders"},
			},
			"note": {
				Kind: txn.Kind{
					Name: "note", Destination: txn.Destination{Topic: "notes"}, Timeout: txn.DefaultLocalTimeout,
					Options: txn.Options{Via: "half", Fallback: "outbox", Body: "payload", ResultLimit: 64 << 10},
				},
				Selector: selector.Spec{Type: "round_robin"},
				Local:    config.Local{SQL: []sqltext.Statement{insert, {Text: "select 1"}}},
			},
			"checked": {
				Kind: txn.Kind{
					Name: "checked", Destination: txn.Destination{Topic: "notes"}, Timeout: txn.DefaultLocalTimeout,
					Options: txn.Options{Via: "half", Fallback: "reject", Body: "payload", ResultLimit: 64 << 10},
				},
				Selector: selector.Spec{Type: "round_robin"},
				Local: config.Local{
					SQL: []sqltext.Statement{{Text: "select 1"}, insert, {Text: "select 2"}, {Text: "select 3"}},
					SQLOptions: config.SQLOptions{
						Isolation: "serializable", LockTimeout: 200 * time.Millisecond, PublicHints: true,
						Checks: map[int]txn.Rejection{
							0: {Message: "never", NotNow: true},
							3: {Message: "no", Reason: "out_of_stock"},
						},
						ErrorAnswers: map[string]sqlstate.Answer{
							"23503": "reject",
							"P0":    "not_now",
							"55P03": "retry",
							"22":    "fail",
						},
					},
				},
			},
			"notes_2.add-all": {
				Kind: txn.Kind{
					Name:        "notes_2.add-all",
					Destination: txn.Destination{Topic: "notes"},
					Timeout:     txn.DefaultLocalTimeout,
					Options: txn.Options{
						Ordered:     true,
						Via:         "outbox",
						Fallback:    "reject",
						Body:        "result",
						ResultLimit: 64 << 10,
					},
				},
				Selector: selector.Spec{Type: "hash"},
				Local: config.Local{SQL: []sqltext.Statement{
					insert,
					{
						Text: "insert into words (word)\nselect jsonb_array_elements_text(($1::jsonb)->'words')",
						Args: []string{"payload"},
					},
					{Text: "select count(*) from words"},
				}},
			},
		},
		Topics: map[string]config.Topic{
			"orders":        {Name: "orders", Selector: selector.Spec{Type: "hash"}},
			"stock":         {Name: "stock", Selector: selector.Spec{Type: "hash"}},
			"notes":         {Name: "notes", Selector: selector.Spec{Type: "round_robin"}},
			"other%topic|X": {Name: "other%topic|X", Selector: selector.Spec{Type: "hash"}},
		},
	}

	if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(txn.Kind{}, "Schema"),
		cmpopts.IgnoreFields(config.File{}, "Name", "Source"),
		cmpopts.IgnoreFields(config.Local{}, "Place", "PlaceInSQL"),
		cmpopts.IgnoreFields(config.Kind{}, "PathPlace")); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}

	if s := got.Kinds["order.create"].Schema; s == nil || len(s.Validate(json.RawMessage("1"))) != 1 {
		t.Errorf("the schema of order.create does not refuse a number")
	}
	if s := got.Kinds["note"].Schema; s != nil {
		t.Errorf("got schema %v for note, want none", s)
	}
}

func TestParseExternal(t *testing.T) {
	got, err := parse(kind("local: {external: {}}") + `
  c.d:
    topic: t
    local:
      external: {check_url: 'https://x/y', secret: {file: keys/x}, expires_after: 1h, check_after: 2s, check_every: 3s, hold_key: true}
    ordered: true
  asked:
    topic: other
    local:
      external: {check_url: 'https://x/y', secret: {file: keys/x}}
`)
	if err != nil {
		t.Fatal(err)
	}

	type external struct {
		txn.External
		URL, Env, File string
	}
	read := func(name string) external {
		k := got.Kinds[name]
		return external{
			External: k.Kind.External,
			URL:      k.Local.External.CheckURL,
			Env:      k.Local.External.SecretEnv,
			File:     k.Local.External.SecretFile,
		}
	}

	want := external{
		External: txn.External{
			CheckAfter:    30 * time.Second,
			CheckInterval: 30 * time.Second,
		},
	}
	if diff := cmp.Diff(want, read("a.b")); diff != "" {
		t.Errorf("nothing given (-want +got):\n%s", diff)
	}
	if got := read("asked").External.ExpiresAfter; got != 12*time.Hour {
		t.Errorf("with a check_url: got the expiry %s, want 12h", got)
	}

	want = external{
		External: txn.External{
			ExpiresAfter:  time.Hour,
			Checked:       true,
			CheckAfter:    2 * time.Second,
			CheckInterval: 3 * time.Second,
			HoldsKey:      true,
		},
		URL:  "https://x/y",
		File: "keys/x",
	}
	if diff := cmp.Diff(want, read("c.d")); diff != "" {
		t.Errorf("all given (-want +got):\n%s", diff)
	}
}

// kind returns a file with one kind that has the given field and all required ones.
func kind(field string) string {
	hasLocal := strings.Contains(field, "local:")
	text := "kinds:\n  a.b:\n    " + strings.ReplaceAll(field, "\n", "\n    ") + "\n"
	if !strings.HasPrefix(field, "topic:") {
		text += "    topic: t\n"
	}
	if !hasLocal {
		text += "    local: {handler: h}\n"
	}

	return text
}

// Files in the styles of different people, editors and programs mean the same
// as the plain one.
func TestParseAsWritten(t *testing.T) {
	t.Parallel()

	const plain = "kinds:\n  a.b:\n    topic: größe-1\n    tag: x\n    timeout: 3s\n    local:\n" +
		"      sql: select 1 as one\n"
	want, err := parse(strings.ReplaceAll(plain, "größe", "g"))
	if err != nil {
		t.Fatal(err)
	}

	text := strings.ReplaceAll(plain, "größe", "g")
	utf16le := []byte("\xff\xfe")
	for _, unit := range utf16.Encode([]rune(text)) {
		utf16le = append(utf16le, byte(unit), byte(unit>>8))
	}

	for name, written := range map[string]string{
		"a byte order mark":          "\ufeff" + text,
		"UTF-16":                     string(utf16le),
		"lines as Windows ends them": strings.ReplaceAll(text, "\n", "\r\n"),
		"anchors": `x-defaults: &defaults {tag: x, timeout: 3s, topic: other}
kinds:
  a.b:
    <<: *defaults
    topic: &topic g-1
    local: {sql: &sql "select 1 as one"}
`,
		"merged lists": `x-a: &a {tag: x}
x-b: &b {<<: *a, timeout: 3s}
kinds:
  a.b: {<<: [*b, {tag: y}], topic: g-1, local: {sql: select 1 as one}}
`,
		"tags of PyYAML": `kinds: !!map
  a.b: {topic: !!str g-1, tag: !!str x, timeout: 3s, local: {sql: !!str "select 1 as one"}}
`,
	} {
		got, err := parse(written)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}

		if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(config.File{}, "Source"),
			cmpopts.IgnoreFields(config.Local{}, "Place", "PlaceInSQL"),
			cmpopts.IgnoreFields(config.Kind{}, "PathPlace")); diff != "" {
			t.Errorf("%s: (-plain +got)\n%s", name, diff)
		}
	}
}

// Ten lines of anchors can expand to billions of values.
func TestParseBoundsAnchors(t *testing.T) {
	t.Parallel()

	lists := "x-0: &a0 [x, x, x, x, x, x, x, x, x, x]\n"
	merges := "x-0: &a0 {a: 1, b: 2, c: 3}\n"

	for i := range 12 {
		ten := strings.TrimSuffix(strings.Repeat(fmt.Sprintf("*a%d, ", i), 10), ", ")
		lists += fmt.Sprintf("x-%d: &a%d [%s]\n", i+1, i+1, ten)
	}

	for i := range 40 {
		all := strings.TrimSuffix(strings.Repeat(fmt.Sprintf("*a%d, ", i), 2000), ", ")
		merges += fmt.Sprintf("x-%d: &a%d {<<: [%s]}\n", i+1, i+1, all)
	}

	for name, text := range map[string]string{"lists": lists, "merges": merges} {
		_, err := parse(text + kind("tag: x"))
		if err == nil || !strings.Contains(err.Error(), "the anchors of this file expand to more than") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// letters is a name of n letters.
func letters(n int) string { return strings.Repeat("a", n) }

func TestParseRefuses(t *testing.T) {
	const (
		notText   = "must be text; in quotes if it looks like something else"
		noMapping = "must be a mapping"
		oneLocal  = "must have exactly one of handler, sql, external"
		topicForm = "the name of a topic has at most 127 letters, digits and the characters % | _ -"
		pathForm  = "a path begins with /v1/ and has parts of letters, digits and . _ ~ - that begin with a " +
			"letter or a digit"
		kindForm = "the name of a kind has at most 100 small letters and digits, in parts joined by . _ or -"
		tagForm  = "a tag must not contain ||, begin or end with a space, or be *: consumers could not subscribe to it"
		noState  = "is not a SQLSTATE: five digits and capital letters, or the first two of them for a " +
			"class, in quotes"
		ownState  = "cannot have another answer: it is about the connection, the server or the transaction as a whole"
		noTime    = "must be a time with its unit, like 10s"
		hides     = "this comment would hide the following lines, because YAML joins them into one line: write the SQL after a |"
		badReason = "7:19: kinds.a.b.local.sql[0].reason: a reason is a name of at most 64 ASCII letters, " +
			"digits and . _ -, such as out_of_stock"
		chosenTag = "3:16: kinds.a.b.fixed_tag: requests choose the tag of messages[0]; " +
			"give it a text, or a pointer into /result"
		kindKnown = "unknown field; known are batch, body, delivery, fallback, fixed_tag, immunity, keep_body, " +
			"local, messages, ordered, path, result_limit, schema, selector, tag, timeout, topic"
	)

	for _, tt := range []struct{ name, text, want string }{
		// The document.
		{"empty", "", "1:1: the file is empty"},
		{"comments only", "# nothing\n", "1:1: the file is empty"},
		{"not a mapping", "- a\n", "1:1: must be a mapping"},
		{"not YAML", "kinds:\n  a: [", "2:6: sequence end token ']' not found"},
		{"two documents", kind("tag: x") + "---\nkinds: {}\n", "7:6: the file must contain only one YAML document"},
		{"no kinds", "topics: {}\n", "1:7: at least one kind or topic is needed"},
		{"null kinds", "kinds:\n", "1:8: kinds: must be a mapping"},
		{"empty kinds", "kinds: {}\n", "1:6: at least one kind or topic is needed"},
		{"unknown at the top", "kind: {}\n" + kind("tag: x"), "1:1: kind: unknown field; known are kinds, topics"},
		{
			"the same kind twice",
			kind("tag: x") + "  a.b:\n    topic: t\n",
			`6:3: mapping key "a.b" already defined at [2:3]`,
		},

		// Names.
		{"kind in capitals", "kinds:\n  Order: {topic: t, local: {handler: h}}\n", "2:3: kinds.Order: " + kindForm},
		{"kind with two dots", "kinds:\n  a..b: {topic: t, local: {handler: h}}\n", "2:3: kinds.a..b: " + kindForm},
		{"kind with a dot at the end", "kinds:\n  a.: {topic: t, local: {handler: h}}\n", "2:3: kinds.a.: " + kindForm},
		{
			"long kind",
			"kinds:\n  " + letters(101) + ": {topic: t, local: {handler: h}}\n",
			"2:3: kinds." + letters(101) + ": " + kindForm,
		},
		{"topic with a dot", kind("topic: a.b"), "3:12: kinds.a.b.topic: " + topicForm},
		{"long topic", kind("topic: " + letters(128)), "3:12: kinds.a.b.topic: " + topicForm},
		{"topic beyond ASCII", kind("topic: größe"), "3:12: kinds.a.b.topic: " + topicForm},
		{"system topic", kind("topic: TBW102"), "3:12: kinds.a.b.topic: this topic is RocketMQ's own"},
		{
			"system topic for delays",
			kind("topic: SCHEDULE_TOPIC_XXXX"),
			"3:12: kinds.a.b.topic: this topic is RocketMQ's own",
		},
		{
			"system topic by prefix",
			kind("topic: RMQ_SYS_TRANS_HALF_TOPIC"),
			"3:12: kinds.a.b.topic: this topic is RocketMQ's own",
		},
		{
			"system topic by small prefix",
			kind("topic: rmq_sys_wheel_timer"),
			"3:12: kinds.a.b.topic: this topic is RocketMQ's own",
		},
		{
			"undeclared topic",
			kind("topic: refund") + "topics: {orders: {}, refunds: {}}\n",
			"3:12: kinds.a.b.topic: the topic refund is not declared in topics; refunds is",
		},
		{
			"undeclared topic like none",
			kind("topic: notes") + "topics: {orders: {}, refunds: {}}\n",
			"3:12: kinds.a.b.topic: the topic notes is not declared in topics",
		},
		{
			"undeclared topic beside none",
			"topics: {}\n" + kind("topic: notes"),
			"4:12: kinds.a.b.topic: the topic notes is not declared in topics",
		},
		{
			"retry topic",
			kind("topic: '%RETRY%group'"),
			"3:12: kinds.a.b.topic: topics that begin with %RETRY% are RocketMQ's own",
		},
		{
			"dead letters",
			kind("topic: '%DLQ%group'"),
			"3:12: kinds.a.b.topic: topics that begin with %DLQ% are RocketMQ's own",
		},
		{
			"light queues",
			kind("topic: '%LMQ%x'"),
			"3:12: kinds.a.b.topic: topics that begin with %LMQ% are RocketMQ's own",
		},
		{"name under topics", kind("tag: x") + "topics:\n  a.b: {}\n  t: {}\n", "7:3: topics.a.b: " + topicForm},

		// Paths.
		{"path elsewhere", kind("path: /orders"), "3:11: kinds.a.b.path: " + pathForm},
		{"path without parts", kind("path: /v1/"), "3:11: kinds.a.b.path: " + pathForm},
		{"path with a slash at the end", kind("path: /v1/a/"), "3:11: kinds.a.b.path: " + pathForm},
		{"path with an empty part", kind("path: /v1//a"), "3:11: kinds.a.b.path: " + pathForm},
		{"path with a pattern", kind("path: '/v1/{a}'"), "3:11: kinds.a.b.path: " + pathForm},
		{"path upwards", kind("path: /v1/../healthz"), "3:11: kinds.a.b.path: " + pathForm},
		{"path with an escape", kind("path: /v1/a%2fb"), "3:11: kinds.a.b.path: " + pathForm},
		{"long path", kind("path: /v1/" + letters(252)), "3:11: kinds.a.b.path: " + pathForm},
		{
			"the API's path",
			kind("path: /v1/transactions"),
			"3:11: kinds.a.b.path: /v1/transactions belongs to the API itself",
		},
		{
			"beneath the API's path",
			kind("path: /v1/messages/x"),
			"3:11: kinds.a.b.path: /v1/messages belongs to the API itself",
		},
		{"routes", kind("path: /v1/routes/preview"), "3:11: kinds.a.b.path: /v1/routes belongs to the API itself"},
		{"topics", kind("path: /v1/topics"), "3:11: kinds.a.b.path: /v1/topics belongs to the API itself"},
		{"kinds", kind("path: /v1/kinds"), "3:11: kinds.a.b.path: /v1/kinds belongs to the API itself"},
		{
			"path twice",
			kind("path: /v1/a") + "  c:\n    path: /v1/a\n    topic: t\n    local: {handler: h}\n",
			"7:11: kinds.c.path: is the path of the kind a.b already",
		},

		// Fields of a kind.
		{"kind is text", "kinds:\n  a.b: x\n", "2:8: kinds.a.b: " + noMapping},
		{"no topic", "kinds:\n  a.b:\n    local: {handler: h}\n", "2:3: kinds.a.b: topic is required"},
		{"no local", "kinds:\n  a.b:\n    topic: t\n", "2:3: kinds.a.b: local is required"},
		{"unknown field", kind("tpoic: x"), "3:5: kinds.a.b.tpoic: " + kindKnown},
		{"merge of a text", kind("<<: x"), "3:9: << merges a mapping, or a list of mappings"},
		{"topic is a number", kind("topic: 5"), "3:12: kinds.a.b.topic: " + notText},
		{"topic is a list", kind("topic: [a]"), "3:12: kinds.a.b.topic: " + notText},
		{"topic is null", kind("topic: null"), "3:12: kinds.a.b.topic: " + notText},
		{"topic is empty", kind("topic: ''"), "3:12: kinds.a.b.topic: must not be empty"},
		{"alias without an anchor", kind("tag: *x"), "3:10: there is no anchor &x before this"},
		{"alias of what is around it", kind("selector: &x {type: *x}"), "3:25: there is no anchor &x before this"},
		{"another tag of YAML", kind("tag: !!binary a"), "3:10: kinds.a.b.tag: this YAML tag is not supported"},
		{"tag with bars", kind("tag: a||b"), "3:10: kinds.a.b.tag: " + tagForm},
		{"tag with a space", kind("tag: ' a'"), "3:10: kinds.a.b.tag: " + tagForm},
		{"tag is a star", kind("tag: '*'"), "3:10: kinds.a.b.tag: " + tagForm},
		{"long tag", kind("tag: " + letters(128)), "3:10: kinds.a.b.tag: a tag has 128 bytes, at most 127 are allowed"},
		{
			"tag with a separator",
			kind(`tag: "a\x01b"`),
			"3:10: kinds.a.b.tag: a tag must not contain the characters U+0000, U+0001 or U+0002",
		},
		{
			"no schema file",
			kind("schema: schemas/none.json"),
			"3:13: kinds.a.b.schema: reading the schema: open schemas/none.json: file does not exist",
		},
		{
			"schema outside",
			kind("schema: ../order.json"),
			`3:13: kinds.a.b.schema: "../order.json" is not a path below the directory`,
		},
		{
			"broken schema",
			kind("schema: schemas/broken.json"),
			"3:13: kinds.a.b.schema: schemas/broken.json: is not valid JSON",
		},
		{"schema is a number", kind("schema: 1"), "3:13: kinds.a.b.schema: " + notText},
		{"ordered is text", kind("ordered: 'no'"), "3:14: kinds.a.b.ordered: must be true or false"},
		{"delivery", kind("delivery: full"), "3:15: kinds.a.b.delivery: must be half or outbox"},
		{"fallback", kind("fallback: half"), "3:15: kinds.a.b.fallback: must be reject or outbox"},
		{"body", kind("body: results"), "3:11: kinds.a.b.body: must be payload or result"},
		{
			"body of a half message",
			kind("body: result"),
			"3:11: kinds.a.b.body: result needs delivery: outbox; a half message is stored before there is a result",
		},
		{
			"body of a half message, with fallback",
			kind("fallback: outbox\nbody: result"),
			"4:11: kinds.a.b.body: result needs delivery: outbox; a half message is stored before there is a result",
		},
		{
			"order without affinity",
			kind("ordered: true\nselector: {type: round_robin}"),
			"3:14: kinds.a.b.ordered: needs a selector that keeps a shard key in one queue; round_robin does not",
		},
		{
			"order in a topic without affinity",
			kind("ordered: true") + "topics:\n  t: {selector: {type: round_robin}}\n",
			"3:14: kinds.a.b.ordered: needs a selector that keeps a shard key in one queue; round_robin does not",
		},
		{
			"order by a queue",
			kind("ordered: true\nselector: {type: queue}"),
			"3:14: kinds.a.b.ordered: needs a selector that keeps a shard key in one queue; queue chooses by selector_arg",
		},
		{
			"order by a header",
			kind("ordered: true\nselector: {type: lanes, by: 'header:X-Lane', lanes: {default: {queues: " +
				"[0]}}, within: hash}"),
			"3:14: kinds.a.b.ordered: needs a selector that keeps a shard key in one queue; " +
				"lanes by header:X-Lane depend on more than the key; lanes by shard_key do not",
		},
		{
			"order within lanes",
			kind("ordered: true\nselector: {type: lanes, by: shard_key, lanes: {default: {queues: [0]}}, within: " +
				"round_robin}"),
			"3:14: kinds.a.b.ordered: needs a selector that keeps a shard key in one queue; " +
				"within its lanes, round_robin does not",
		},
		{
			"ordered topic without affinity",
			"topics:\n  t: {ordered: true, selector: {type: round_robin}}\n",
			"2:16: topics.t.ordered: needs a selector that keeps a shard key in one queue; round_robin does not",
		},
		{
			"a topic and a kind with two orders",
			kind("ordered: true\nselector: {type: consistent}") + "topics:\n  t: {ordered: true}\n",
			"3:14: kinds.a.b.ordered: needs the selector of the topic, which is ordered, too, " +
				"and has the same topic: one key would go to two queues",
		},
		{
			"the name of published messages",
			"kinds:\n  txsvc.publish:\n    topic: t\n    local: {handler: h}\n",
			"2:3: kinds.txsvc.publish: messages that are published in SQL have this name in place of a kind's",
		},
		{
			"two orders of a topic",
			kind("ordered: true\nselector: {type: consistent}") +
				"  c:\n    topic: t\n    ordered: true\n    local: {handler: h}\n",
			"9:14: kinds.c.ordered: needs the selector of the kind a.b, which is ordered, too, " +
				"and has the same topic: one key would go to two queues",
		},
		{"batch is a number", kind("batch: 1"), "3:12: kinds.a.b.batch: must be true or false"},
		{
			"the topic's order, and another selector",
			kind("selector: {type: consistent}") + "topics:\n  t: {ordered: true}\n",
			"2:3: kinds.a.b: is ordered like its topic, unless it has ordered: false, so it needs the selector of " +
				"the topic, which is ordered, too, and has the same topic: one key would go to two queues",
		},
		{
			"a tag from the payload on a topic with tags",
			kind("tag: x\nmessages: [{topic: t, tag: /payload/tag}]"),
			"2:3: kinds.a.b: requests choose the tag of messages[0], and the topic t has fixed tags; " +
				"give it a text or a pointer into /result, or set fixed_tag: false",
		},
		{
			"body: result, and no statement that returns a row",
			"kinds:\n  a.b:\n    body: result\n    delivery: outbox\n    topic: t\n    local: {sql: delete from t}\n",
			"3:11: kinds.a.b.body: result needs a last statement that returns a row and is not a check, " +
				"such as an insert with returning",
		},
		{"fixed_tag is a tag", kind("fixed_tag: paid"), "3:16: kinds.a.b.fixed_tag: must be true or false"},
		{
			"fixed_tag, and a tag from the payload",
			kind("fixed_tag: true\nmessages: [{topic: t, tag: /payload/tag}]"),
			chosenTag,
		},
		{
			"fixed_tag, and the shard key as a tag",
			kind("fixed_tag: true\nmessages: [{topic: t, tag: /shard_key}]"),
			chosenTag,
		},
		{
			"fixed_tag, and a tag from an item",
			kind("fixed_tag: true\nmessages: [{topic: t, each: /payload, tag: /item}]"),
			chosenTag,
		},
		{"keep_body is a number", kind("keep_body: 1"), "3:16: kinds.a.b.keep_body: must be true or false"},
		{"messages without a topic", kind("messages: [{tag: x}]"), "3:16: kinds.a.b.messages[0]: topic is required"},
		{"no messages", kind("messages: []"), "3:15: kinds.a.b.messages: must not be empty"},
		{"a message that is none", kind("messages: {topic: t}"), "3:15: kinds.a.b.messages: must be a list"},
		{
			"a pointer to nowhere",
			kind("messages: [{topic: t, shard_key: /customer}]"),
			"3:38: kinds.a.b.messages[0].shard_key: a pointer begins with /payload, /result, /item or /shard_key",
		},
		{
			"an item without each",
			kind("messages: [{topic: t, body: /item}]"),
			"3:33: kinds.a.b.messages[0].body: /item needs each, which names the array",
		},
		{
			"each of a text",
			kind("messages: [{topic: t, each: items}]"),
			"3:33: kinds.a.b.messages[0].each: must be the JSON Pointer of an array, " +
				"which begins with /payload or /result",
		},
		{
			"a reserved property",
			kind("messages: [{topic: t, properties: {TX_ID: x}}]"),
			"3:16: kinds.a.b.messages[0]: properties/TX_ID: the name TX_ID is reserved: this service sets it",
		},
		{
			"messages of a participant",
			"kinds:\n  a.b:\n    topic: t\n    messages: [{topic: t}]\n    local: {external: {}}\n",
			"4:15: kinds.a.b.messages: is not for local.external: its participant commits in a database of its " +
				"own, and publishes further messages there",
		},
		{
			"result without unit",
			kind("result_limit: 65536"),
			"3:19: kinds.a.b.result_limit: must be a size with its unit, like 64KiB or 1MiB",
		},
		{
			"result in other units",
			kind("result_limit: 1GB"),
			"3:19: kinds.a.b.result_limit: must be a size with its unit, like 64KiB or 1MiB",
		},
		{
			"result beyond a message",
			kind("result_limit: 5MiB"),
			"3:19: kinds.a.b.result_limit: must be from 1KiB to 4MiB",
		},
		{"no result at all", kind("result_limit: 0KiB"), "3:19: kinds.a.b.result_limit: must be from 1KiB to 4MiB"},
		{"timeout without unit", kind("timeout: 5"), "3:14: kinds.a.b.timeout: " + noTime},
		{"timeout is strange", kind("timeout: soon"), "3:14: kinds.a.b.timeout: " + noTime},
		{"timeout is zero", kind("timeout: 0s"), "3:14: kinds.a.b.timeout: must be from 1ms to 1m0s"},
		{"timeout is negative", kind("timeout: -1s"), "3:14: kinds.a.b.timeout: must be from 1ms to 1m0s"},
		{"long timeout", kind("timeout: 61s"), "3:14: kinds.a.b.timeout: must be from 1ms to 1m0s"},
		{"short immunity", kind("immunity: 900ms"), "3:15: kinds.a.b.immunity: must be from 1s to 1h0m0s"},
		{"long immunity", kind("immunity: 3601s"), "3:15: kinds.a.b.immunity: must be from 1s to 1h0m0s"},
		{"immunity in fractions", kind("immunity: 1500ms"), "3:15: kinds.a.b.immunity: must be a multiple of 1s"},

		// External kinds.
		{"external is text", kind("local: {external: x}"), "3:23: kinds.a.b.local.external: " + noMapping},
		{
			"external without a secret",
			kind("local:\n  external: {check_url: 'https://example.com'}"),
			"4:17: kinds.a.b.local.external: secret is required with check_url: questions are signed",
		},
		{
			"a literal secret",
			kind("local:\n  external: {check_url: 'https://example.com', secret: whsec_abc}"),
			"4:60: kinds.a.b.local.external.secret: must be {env: NAME} or {file: PATH}; do not write the secret itself in this file",
		},
		{
			"two secrets",
			kind("local:\n  external: {check_url: 'https://example.com', secret: {env: A, file: b}}"),
			"4:60: kinds.a.b.local.external.secret: must have exactly one of env, file",
		},
		{
			"no variable",
			kind("local:\n  external: {check_url: 'https://example.com', secret: {env: whsec_a+b}}"),
			"4:66: kinds.a.b.local.external.secret.env: must be the name of an environment variable, " +
				"which has letters, digits and _",
		},
		{
			"a secret for nobody",
			kind("local:\n  external: {secret: {env: A}}"),
			"4:17: kinds.a.b.local.external: secret needs check_url; without it, the service cannot ask the participant",
		},
		{
			"cannot ask the participant",
			kind("local:\n  external: {check_every: 5s}"),
			"4:31: kinds.a.b.local.external.check_every: check_every needs check_url; without it, the service cannot ask the participant",
		},
		{
			"expires at once",
			kind("local: {external: {expires_after: 0s}}"),
			"3:39: kinds.a.b.local.external.expires_after: must be from 1s to 720h0m0s",
		},
		{
			"asked all the time",
			kind("local: {external: {check_url: 'https://x', secret: {env: A}, check_after: 1ms}}"),
			"3:79: kinds.a.b.local.external.check_after: must be from 1s to 1h0m0s",
		},
		{
			"a key that is held without an order",
			kind("local: {external: {hold_key: true}}"),
			"3:34: kinds.a.b.local.external.hold_key: needs ordered: true, because only ordered kinds hold their shard keys",
		},
		{
			"external with a timeout",
			kind("timeout: 5s\nlocal: {external: {}}"),
			"3:14: kinds.a.b.timeout: has no meaning with local.external: its local transaction is bounded by " +
				"expires_after",
		},

		// SQL that YAML reads differently than it is written.
		{
			"comment in folded SQL",
			kind("local:\n  sql: >\n    update accounts set closed = true  -- only one\n    where id = @shard_key"),
			"5:44: kinds.a.b.local.sql: " + hides,
		},
		{
			"comment in plain SQL of two lines",
			kind("local:\n  sql: select 1 -- only one\n    from accounts"),
			"4:21: kinds.a.b.local.sql: " + hides,
		},
		{
			"comment in quoted SQL of two lines",
			kind("local:\n  sql: \"select 1 -- only one\n    from accounts\""),
			"4:22: kinds.a.b.local.sql: " + hides,
		},
		{
			"comment in a folded check",
			kind("local:\n  sql:\n    - check: >-\n        select 1 -- x\n        from a\n      message: no"),
			"6:22: kinds.a.b.local.sql[0].check: " + hides,
		},
		{
			"operator like a comment",
			kind("local:\n  sql: select @payload #>> '{a,b}' as x"),
			"4:28: kinds.a.b.local.sql: YAML takes #>> and the rest of the line for a comment: write the SQL after a |",
		},
		{
			"no-break spaces before a key",
			"kinds:\n  a.b:\n    topic: t\n    local: {handler: h}\n\u00a0\u00a0\u00a0 tag: x\n",
			"5:1: \u00a0\u00a0\u00a0 tag: unknown field; known are kinds, topics; it has the character U+00A0, " +
				"a no-break space, in the place of a space",
		},
		{
			"no-break space between a key and its value",
			kind("tag:\u00a0x"),
			"3:9: here is the character U+00A0, a no-break space, in the place of a space",
		},
		{
			"no-break space behind a value",
			kind("ordered: true\u00a0"),
			"3:14: kinds.a.b.ordered: must be true or false; it has the character U+00A0, a no-break space, " +
				"in the place of a space",
		},
		{
			"no-break space in a key",
			kind("tag\u00a0: x"),
			"3:5: kinds.a.b.tag\u00a0: " + kindKnown +
				"; it has the character U+00A0, a no-break space, in the place of a space",
		},
		{
			"typographic quotes",
			kind("tag: “x”"),
			`3:10: kinds.a.b.tag: YAML takes these quotes for a part of the text; it has the character U+201C, ` +
				`a typographic quote, in the place of "`,
		},
		{
			"no-break space in SQL",
			kind("local:\n  sql: |\n    select 1\n    from\u00a0a"),
			"6:13: kinds.a.b.local.sql: here is the character U+00A0, a no-break space, in the place of a space",
		},
		{
			"typographic quotes in SQL",
			kind("local: {sql: select ‘a’}"),
			"3:25: kinds.a.b.local.sql: here is the character U+2018, a typographic quote, in the place of '",
		},
		{"a tab before a key", "kinds:\n  a.b:\n\ttopic: t\n", "3:1: here is a tab: YAML is indented with spaces"},
		{"Markdown around it", "```yaml\n" + kind("tag: x") + "```\n", "1:1: this line is Markdown, not YAML"},
		{
			"another encoding",
			kind("tag: gr\xf6\xdfe"),
			"3:12: this character is not UTF-8 text; save the file as UTF-8 (Windows' editors call another encoding ANSI)",
		},

		// Selectors.
		{"selector is text", kind("selector: hash"), "3:15: kinds.a.b.selector: " + noMapping},
		{"selector without type", kind("selector: {}"), "3:15: kinds.a.b.selector: type is required"},
		{
			"selector with an empty type",
			kind("selector: {type: ''}"),
			"3:22: kinds.a.b.selector.type: must not be empty",
		},
		{
			"unknown selector",
			kind("selector: {type: hsah}"),
			`3:22: kinds.a.b.selector.type: selector type "hsah" is unknown; there are consistent, hash, ` +
				`java_hash, lanes, queue, round_robin`,
		},
		{
			"selector with more",
			kind("selector: {type: hash, by: x}"),
			"3:28: kinds.a.b.selector.by: unknown field; known are on_change, type",
		},
		{
			"selector of a topic",
			kind("tag: x") + "topics:\n  t: {selector: {type: lame}}\n",
			`7:24: topics.t.selector.type: selector type "lame" is unknown; there are consistent, hash, ` +
				`java_hash, lanes, queue, round_robin`,
		},
		{
			"unknown field of a topic",
			kind("tag: x") + "topics:\n  t: {queues: 8}\n",
			"7:7: topics.t.queues: unknown field; known are id_in_keys, keep_body, ordered, rewind_consumers, selector",
		},
		{"topics is a list", kind("tag: x") + "topics: [t]\n", "6:9: topics: " + noMapping},
		{"topic without value", kind("tag: x") + "topics:\n  t:\n", "7:6: topics.t: " + noMapping},

		// Local transactions.
		{"local is text", kind("local: orders"), "3:12: kinds.a.b.local: " + noMapping},
		{"local is empty", kind("local: {}"), "3:12: kinds.a.b.local: " + oneLocal},
		{"two locals", kind("local: {handler: h, sql: select 1}"), "3:12: kinds.a.b.local: " + oneLocal},
		{
			"unknown local",
			kind("local: {hander: h}"),
			"3:13: kinds.a.b.local.hander: unknown field; known are errors, external, handler, isolation, " +
				"lock_timeout, public_hints, sql",
		},
		{"handler is empty", kind("local: {handler: ''}"), "3:22: kinds.a.b.local.handler: must not be empty"},
		{"SQL is empty", kind("local: {sql: ''}"), "3:18: kinds.a.b.local.sql: must not be empty"},
		{"SQL is a comment", kind("local: {sql: '-- x'}"), "3:19: kinds.a.b.local.sql: there is no statement"},
		{"SQL is a number", kind("local: {sql: 1}"), "3:18: kinds.a.b.local.sql: " + notText},
		{"list of nothing", kind("local: {sql: []}"), "3:18: kinds.a.b.local.sql: must not be empty"},
		{
			"options without SQL",
			kind("local:\n  handler: h\n  lock_timeout: 1s"),
			"5:7: kinds.a.b.local.lock_timeout: is for sql only; a handler decides this in Go",
		},
		{
			"options alone",
			kind("local: {public_hints: true}"),
			"3:12: kinds.a.b.local: " + oneLocal +
				"\nkinds.yaml:3:13: kinds.a.b.local.public_hints: is for sql only; a handler decides this in Go",
		},
		{
			"isolation",
			kind("local: {sql: select 1, isolation: chaos}"),
			"3:39: kinds.a.b.local.isolation: must be read committed or repeatable read or serializable",
		},
		{
			"lock timeout",
			kind("local: {sql: select 1, lock_timeout: 2m}"),
			"3:42: kinds.a.b.local.lock_timeout: must be from 1ms to 1m0s",
		},
		{
			"hints",
			kind("local: {sql: select 1, public_hints: 1}"),
			"3:42: kinds.a.b.local.public_hints: must be true or false",
		},
		{
			"errors is text",
			kind("local: {sql: select 1, errors: reject}"),
			"3:36: kinds.a.b.local.errors: must be a mapping",
		},
		{
			"errors is empty",
			kind("local: {sql: select 1, errors: {}}"),
			"3:36: kinds.a.b.local.errors: must not be empty",
		},
		{
			"no SQLSTATE",
			kind("local: {sql: select 1, errors: {unique: reject}}"),
			"3:37: kinds.a.b.local.errors.unique: " + noState,
		},
		{
			"small letters",
			kind("local: {sql: select 1, errors: {'23p01': reject}}"),
			"3:37: kinds.a.b.local.errors.23p01: " + noState,
		},
		{
			"SQLSTATE of the service",
			kind("local: {sql: select 1, errors: {'TX013': reject}}"),
			"3:37: kinds.a.b.local.errors.TX013: " + ownState,
		},
		{
			"serialization failures",
			kind("local: {sql: select 1, errors: {'40001': reject}}"),
			"3:37: kinds.a.b.local.errors.40001: " + ownState,
		},
		{
			"connections",
			kind("local: {sql: select 1, errors: {'08': reject}}"),
			"3:37: kinds.a.b.local.errors.08: " + ownState,
		},
		{
			"unknown answer",
			kind("local: {sql: select 1, errors: {'23': later}}"),
			"3:43: kinds.a.b.local.errors.23: must be reject or not_now or retry or fail",
		},
		{
			"check without message",
			kind("local:\n  sql:\n    - check: select 1"),
			"5:11: kinds.a.b.local.sql[0]: message is required: a check is {check: QUERY, message: TEXT}",
		},
		{
			"check without query",
			kind("local:\n  sql:\n    - message: no"),
			"5:11: kinds.a.b.local.sql[0]: check is required: a check is {check: QUERY, message: TEXT}",
		},
		{
			"check of two statements",
			kind("local:\n  sql:\n    - check: select 1; select 2\n      message: no"),
			"5:18: kinds.a.b.local.sql[0].check: must be one statement",
		},
		{
			"check that returns nothing",
			kind("local:\n  sql:\n    - check: delete from a\n      message: no"),
			"5:18: kinds.a.b.local.sql[0].check: must return rows: a SELECT, or a change with RETURNING",
		},
		{
			"check that commits",
			kind("local:\n  sql:\n    - check: commit\n      message: no"),
			"5:18: kinds.a.b.local.sql[0].check: COMMIT is not allowed: the service begins and ends the transaction",
		},
		{
			"check with an unknown parameter",
			kind("local:\n  sql:\n    - check: |\n        select 1\n        where @amount > 1\n      message: no"),
			"7:19: kinds.a.b.local.sql[0].check: the parameter @amount is unknown: there are @id, @tenant, " +
				"@shard_key, @payload, @local_arg, @selector_arg; the operator @ needs a space after it",
		},
		{
			"check with a long message",
			kind("local:\n  sql:\n    - check: select 1\n      message: " + letters(501)),
			"6:20: kinds.a.b.local.sql[0].message: a message is one line of at most 500 bytes",
		},
		{
			"check with two lines",
			kind("local:\n  sql:\n    - check: select 1\n      message: \"a\\nb\""),
			"6:20: kinds.a.b.local.sql[0].message: a message is one line of at most 500 bytes",
		},
		{
			"reason is a sentence",
			kind("local:\n  sql:\n    - check: select 1\n      message: a\n      reason: out of stock"),
			badReason,
		},
		{
			"long reason",
			kind("local:\n  sql:\n    - check: select 1\n      message: a\n      reason: " + letters(65)),
			badReason,
		},
		{
			"final is text",
			kind("local:\n  sql:\n    - check: select 1\n      message: a\n      final: never"),
			"7:18: kinds.a.b.local.sql[0].final: must be true or false",
		},
		{
			"unknown part of a check",
			kind("local:\n  sql:\n    - check: select 1\n      message: a\n      code: 1"),
			"7:11: kinds.a.b.local.sql[0].code: unknown field; known are check, final, message, reason",
		},
		{"list with a number", kind("local: {sql: [select 1, 2]}"), "3:29: kinds.a.b.local.sql[1]: " + notText},
		{
			"list with a mistake",
			kind("local:\n  sql:\n    - select 1\n    - commit"),
			"6:11: kinds.a.b.local.sql[1]: COMMIT is not allowed: the service begins and ends the transaction",
		},
		{
			"mistake in a block",
			kind("local:\n  sql: |\n\n    select 1;\n      select @x"),
			"7:18: kinds.a.b.local.sql: the parameter @x is unknown: there are @id, @tenant, @shard_key, " +
				"@payload, @local_arg, @selector_arg; the operator @ needs a space after it",
		},
		{
			"mistake in a folded block",
			kind("local:\n  sql: >\n    select 1;\n    commit"),
			"4:12: kinds.a.b.local.sql: line 1, column 11: COMMIT is not allowed: " +
				"the service begins and ends the transaction",
		},
		{
			"mistake in quotes",
			kind("local:\n  sql: \"select 1;\\n  commit\""),
			"4:12: kinds.a.b.local.sql: line 2, column 3: COMMIT is not allowed: " +
				"the service begins and ends the transaction",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := parse(tt.text)
			if err == nil {
				t.Fatalf("no error, want %s\n%s", tt.want, tt.text)
			}

			if _, ok := errors.AsType[*config.Error](err); !ok {
				t.Errorf("got a %T, want an *Error", err)
			}
			if got, _ := strings.CutPrefix(err.Error(), "kinds.yaml:"); got != tt.want {
				t.Errorf("\n got %s\nwant %s\n%s", got, tt.want, tt.text)
			}
		})
	}
}

func TestParseTellsEveryMistakeInOrder(t *testing.T) {
	_, err := parse("topics:\n  t: {selector: {type: lame}}\nkinds:\n  A:\n    ordered: 1\n" +
		"    local: {sql: begin}\n    typo: 1\n")
	want := `kinds.yaml:2:24: topics.t.selector.type: selector type "lame" is unknown; there are consistent, hash, java_hash, lanes, queue, round_robin
kinds.yaml:4:3: kinds.A: the name of a kind has at most 100 small letters and digits, in parts joined by . _ or -
kinds.yaml:4:3: kinds.A: topic is required
kinds.yaml:5:14: kinds.A.ordered: must be true or false
kinds.yaml:6:18: kinds.A.local.sql: BEGIN is not allowed: the service begins and ends the transaction
kinds.yaml:7:5: kinds.A.typo: unknown field; known are batch, body, delivery, fallback, fixed_tag, immunity, keep_body, local, messages, ordered, path, result_limit, schema, selector, tag, timeout, topic`
	if err == nil || err.Error() != want {
		t.Errorf("got\n%v\nwant\n%s", err, want)
	}
}

func TestParseAcceptsTheLimits(t *testing.T) {
	for _, field := range []string{
		"timeout: 60s", "timeout: 1ms", "immunity: 1s", "immunity: 1h", "topic: " + letters(127),
		"tag: " + letters(127),
		"path: /v1/" + letters(251), "path: /v1/transactionsx", "path: /v1/a/b.c_d~e-f",
		"topic: '%x|_-'", `tag: "5"`,
	} {
		if _, err := parse(kind(field)); err != nil {
			t.Errorf("%s: %v", field, err)
		}
	}
}

func TestLoadReadsSchemasBesideTheFile(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "kinds.yaml")

	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	write(name, kind("schema: order.json"))
	write(filepath.Join(dir, "order.json"), `{"type":"null"}`)

	file, err := config.Load(name, selector.Registry{})
	if err != nil {
		t.Fatal(err)
	}

	if got := file.Kinds["a.b"].Schema.Validate(json.RawMessage("1")); len(got) != 1 {
		t.Errorf("got %v, want one error", got)
	}

	if _, err := config.Load(filepath.Join(dir, "none.yaml"), selector.Registry{}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want one that wraps %v", err, os.ErrNotExist)
	}
}

func TestDev(t *testing.T) {
	file, err := config.Dev()
	if err != nil {
		t.Fatal(err)
	}

	order := file.Kinds["order.create"]
	payment := file.Kinds["payment.capture"]
	hasEndpoint := order.Path == "/v1/orders" && order.Local.Handler == "orders"
	hasDestination := order.Topic == "orders" && order.Tag == "created" && order.Selector.Type == "hash"
	if !hasEndpoint || !hasDestination {
		t.Errorf("order.create: got %+v", order)
	}

	if payment.Topic != "payments" || len(payment.Local.SQL) != 1 || payment.Schema == nil {
		t.Fatalf("payment.capture: got %+v", payment)
	}

	for text, want := range map[string]int{
		`{"order_id":"o-1","amount_minor":1250,"currency":"EUR"}`:                0,
		`{"order_id":"o-1","amount_minor":9223372036854775807,"currency":"EUR"}`: 0,
		`{"order_id":"o-1","amount_minor":9223372036854775808,"currency":"EUR"}`: 1,
		`{"order_id":"","amount_minor":0,"currency":"eur","more":1}`:             4,
		`{}`: 3,
		`1`:  1,
	} {
		if got := payment.Schema.Validate(json.RawMessage(text)); len(got) != want {
			t.Errorf("%s: got %v, want %d errors", text, got, want)
		}
	}
}

// No input makes Parse panic, and every mistake has a line and a column.
func FuzzParse(f *testing.F) {
	f.Add(fullConfig)
	f.Add(kind("local:\n  sql: |\n    select @x"))
	f.Add("kinds: &a {a: *a}\n---\n- <<: !!x {? [a] : b}")
	f.Add("kinds:\n  ? a\n  : b\n  1: |2\n   x\n\t: >-\n")

	f.Fuzz(func(t *testing.T, text string) {
		_, err := parse(text)
		assertPlaces(t, err)
	})
}

// assertPlaces fails the test if a mistake lacks its position in the file.
func assertPlaces(t *testing.T, err error) {
	t.Helper()
	if err == nil {
		return
	}

	e, ok := errors.AsType[*config.Error](err)
	if !ok {
		t.Fatalf("got a %T, want an *Error", err)
	}

	for _, p := range e.Problems {
		if p.Line < 1 || p.Column < 1 || p.Message == "" {
			t.Fatalf("problem without a place: %+v", p)
		}
	}
}

// TestErrorAt: mistakes that are found after reading also have their place in
// the file.
func TestErrorAt(t *testing.T) {
	text := []byte("kinds:\n  a:\n    topic: t\n    local: {handler: nobody}\n")
	file, err := config.Parse("my.yaml", text, nil, selector.Registry{})
	if err != nil {
		t.Fatal(err)
	}

	const want = "my.yaml:4:22: kinds.a.local.handler: is unknown"
	if got := file.ErrorAt(file.Kinds["a"].Local.Place, "is unknown").Error(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A service with topics and no kinds sends the messages that are published in SQL.
func TestTopicsAlone(t *testing.T) {
	file, err := parse("topics:\n  a: {ordered: true}\n  b: {}\n")
	if err != nil {
		t.Fatal(err)
	}

	onlyAOrdered := file.Topics["a"].Ordered && !file.Topics["b"].Ordered
	if len(file.Kinds) != 0 || !onlyAOrdered || file.Topics["b"].Selector.Type != selector.Default {
		t.Errorf("got %+v", file)
	}
}

// TestEverySpaceReplaced: wherever a tab or a no-break space stands in the place
// of a space, the file means the same, or the error has the line and the cause.
func TestEverySpaceReplaced(t *testing.T) {
	text := "topics:\n  t: {ordered: true, keep_body: true}\nkinds:\n  a:\n    topic: t #1\n    tag: x\n" +
		"    ordered: true\n" +
		"    local:\n      sql:\n        - check: select(1)\n          message: no\n    messages:\n      - topic: t\n"
	want, err := parse(text)
	if err != nil {
		t.Fatal(err)
	}

	for character, cause := range map[string]string{"\t": "a tab", "\u00a0": "a no-break space"} {
		for i := range len(text) {
			if text[i] != ' ' {
				continue
			}

			changed := text[:i] + character + text[i+1:]
			line := 1 + strings.Count(text[:i], "\n")
			got, err := parse(changed)
			if err == nil {
				if !reflect.DeepEqual(got.Kinds["a"].Kind, want.Kinds["a"].Kind) ||
					!reflect.DeepEqual(got.Topics, want.Topics) {
					t.Errorf("%q: got %+v, want %+v", changed, got, want)
				}
				continue
			}

			placed := strings.Contains(err.Error(), fmt.Sprintf("kinds.yaml:%d:", line))
			if !placed || !strings.Contains(err.Error(), cause) {
				t.Errorf("%q: got %v, want %s in line %d", changed, err, cause, line)
			}
		}
	}
}
