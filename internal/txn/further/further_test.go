package further_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/further"
)

const order = `{"customer": "c-7", "total": 12.50, "note": null, ` +
	`"items": [{"sku": "a", "from": "north"}, {"sku":  "b", "from": "south"}], "x/y": [[1]]}`

// describe writes messages as lines.
func describe(all []txn.FurtherMessage) (lines []string) {
	for _, m := range all {
		lines = append(lines, fmt.Sprintf("%s %s %s%v%v %s", m.Topic, m.ShardKey, m.Labels.Tag, m.Labels.Keys,
			m.Labels.Properties, m.Body))
	}
	return lines
}

func TestMake(t *testing.T) {
	t.Parallel()

	for name, tt := range map[string]struct {
		rule  txn.MessageRule
		want  []string
		wrong string
	}{
		"the least": {
			rule: txn.MessageRule{ShardKey: "/shard_key", Body: "/payload"},
			want: []string{"t k []map[] " + order},
		},
		"pointers": {
			rule: txn.MessageRule{
				ShardKey: "/payload/customer",
				Tag:      "/payload/x~1y/0/0",
				Keys:     []string{"/payload/total", "x"},
				Body:     "/payload/items/0",
			},
			want: []string{`t c-7 1[12.50 x]map[] {"sku": "a", "from": "north"}`},
		},
		"of the result": {
			rule: txn.MessageRule{ShardKey: "/result/id", Body: "/result"},
			want: []string{`t 9 []map[] {"id": 9}`},
		},
		"each": {
			rule: txn.MessageRule{
				Each:       "/payload/items",
				ShardKey:   "/item/from",
				Properties: map[string]string{"who": "/payload/customer", "none": "/item/none"},
				Body:       "/item",
			},
			want: []string{
				`t north []map[who:c-7] {"sku": "a", "from": "north"}`,
				`t south []map[who:c-7] {"sku":  "b", "from": "south"}`,
			},
		},
		"each of nothing": {rule: txn.MessageRule{Each: "/payload/note", ShardKey: "/item", Body: "/item"}},
		"each of an item": {
			rule:  txn.MessageRule{Each: "/payload/customer", ShardKey: "/item", Body: "/item"},
			wrong: "[{/payload/customer must be an array: there is a message to the topic t for each element}]",
		},
		"no shard key": {
			rule: txn.MessageRule{Each: "/payload/items", ShardKey: "/item/to", Body: "/item"},
			wrong: "[{/payload/items/0/to is required and must not be empty (shard_key of a message to the topic t)} " +
				"{/payload/items/1/to is required and must not be empty (shard_key of a message to the topic t)}]",
		},
		"no body": {
			rule:  txn.MessageRule{ShardKey: "k", Body: "/payload/none"},
			wrong: "[{/payload/none must not be empty: RocketMQ has no empty messages (body of a message to the topic t)}]",
		},
		"an object": {
			rule:  txn.MessageRule{ShardKey: "k", Tag: "/payload/items", Body: "b"},
			wrong: "[{/payload/items must be a text or a number}]",
		},
		"a key with space": {
			rule: txn.MessageRule{ShardKey: "k", Keys: []string{"/payload/none", "a b"}, Body: "b"},
			wrong: "[{/payload must not be empty or contain spaces: RocketMQ separates keys with them " +
				"(keys/0 of a message to the topic t)}]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			tt.rule.Topic = "t"
			rules, err := further.New([]txn.MessageRule{tt.rule}, func(string) bool { return false })
			if err != nil {
				t.Fatal(err)
			}

			got, wrong := rules.Make(&txn.Request{ShardKey: "k", Payload: json.RawMessage(order)},
				json.RawMessage(`{"id": 9}`))
			if tt.wrong == "" {
				tt.wrong = "[]"
				if diff := cmp.Diff(tt.want, describe(got)); diff != "" {
					t.Errorf("messages (-want +got):\n%s", diff)
				}
			}
			if fmt.Sprint(wrong) != tt.wrong {
				t.Errorf("got the mistakes %v, want %s", wrong, tt.wrong)
			}

			want := name == "of the result"
			if got := rules.FromResult(); got != want {
				t.Errorf("from the result: got %t, want %t", got, want)
			}
		})
	}
}

// TestTooMany: an array of any length gives a bounded number of messages and
// mistakes.
func TestTooMany(t *testing.T) {
	t.Parallel()

	rules, err := further.New([]txn.MessageRule{{Topic: "t", Each: "/payload", ShardKey: "/item", Body: "/item"}},
		func(string) bool { return false })
	if err != nil {
		t.Fatal(err)
	}

	for element, want := range map[string]struct{ made, wrong int }{"1": {txn.MaxFurther, 1}, `""`: {20, 20}} {
		list := "[" + strings.Repeat(element+",", txn.MaxFurther) + element + "]"
		made, wrong := rules.Make(&txn.Request{Payload: json.RawMessage(list)}, nil)
		if len(made) != want.made || len(wrong) != want.wrong {
			t.Errorf("%s: got %d messages and %d mistakes, want %d and %d",
				element, len(made), len(wrong), want.made, want.wrong)
		}
	}
}

func TestParse(t *testing.T) {
	t.Parallel()

	for text, valid := range map[string]bool{
		"":                true,
		"reserved":        true,
		"/payload":        true,
		"/payload/":       true,
		"/payload/a~1b/0": true,
		"/result/x":       true,
		"/item":           true,
		"/shard_key":      true,
		"/":               false,
		"/customer":       false,
		"/payloads/x":     false,
		"/payload/~":      false,
		"/shard_key/x":    false,
		"item/sku":        false,
		"item":            true,
		"eu/north":        true,
	} {
		if _, err := further.Parse(text); (err == nil) != valid {
			t.Errorf("%q: got %v, want valid: %t", text, err, valid)
		}
	}
}

// The keys are locked before Make has refused the request, so an invalid key must not
// reach the database.
func TestOrderedKeysAreValid(t *testing.T) {
	t.Parallel()

	rules, err := further.New([]txn.MessageRule{{Topic: "t", Each: "/payload", ShardKey: "/item", Body: "/result"}},
		func(string) bool { return true })
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, m := range rules.OrderedKeys(&txn.Request{Payload: json.RawMessage(`["a", "b\u0000", "", "c"]`)}) {
		got = append(got, m.ShardKey)
	}
	if diff := cmp.Diff([]string{"a", "c"}, got); diff != "" {
		t.Error(diff)
	}
}
