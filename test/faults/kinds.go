package faults

import (
	"fmt"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/tools/verify"
)

// kind is one kind of the load.
type kind struct {
	name        string
	way         Way
	topic       string
	table       string // the table of an SQL kind; empty: the kind uses the built-in handler "orders"
	ordered     bool
	extraConfig string // another line for its configuration
	gate        int    // of a slow kind, which waits while a fault has closed its gate; 0: none
	weight      int
}

const (
	// scratchTopic is for messages of the suite itself. The configuration of
	// the service does not name it.
	scratchTopic = "faults-scratch"
	// slowTopic is how the topics of the slow kinds begin.
	slowTopic = "faults-slow"
)

// kinds has one kind of each sort. Each has its own topic and its own table.
var kinds = []kind{
	{name: "order.create", way: Half, topic: "faults-orders", weight: 30},
	{name: "half", way: Half, topic: "faults-half", table: "faults_half", weight: 45},
	{
		name:        "fallback",
		way:         Half,
		topic:       "faults-fallback",
		table:       "faults_fallback",
		extraConfig: "fallback: outbox",
		weight:      15,
	},
	{name: "slow", way: Half, topic: slowTopic, table: "faults_slow", extraConfig: "timeout: 1m", gate: 1, weight: 1},
	{name: "ordered", way: Ordered, topic: "faults-ordered", table: "faults_ordered", ordered: true, weight: 27},
	{
		name:        "fallback.ordered",
		way:         Ordered,
		topic:       "faults-fallback-ordered",
		table:       "faults_fallback_ordered",
		ordered:     true,
		extraConfig: "fallback: outbox",
		weight:      10,
	},
	{
		name:        "outbox.ordered",
		way:         Ordered,
		topic:       "faults-outbox-ordered",
		table:       "faults_outbox_ordered",
		ordered:     true,
		extraConfig: "delivery: outbox",
		weight:      15,
	},
	{
		name:        "slow.ordered",
		way:         Ordered,
		topic:       slowTopic + "-ordered",
		table:       "faults_slow_ordered",
		ordered:     true,
		extraConfig: "timeout: 1m",
		gate:        2,
		weight:      1,
	},
	{
		name:        "outbox",
		way:         Outbox,
		topic:       "faults-outbox",
		table:       "faults_outbox",
		extraConfig: "delivery: outbox",
		weight:      30,
	},
	{name: "further", way: Further, topic: "faults-further", table: "faults_further", weight: 15},
	{
		name:        "further.ordered",
		way:         Further,
		topic:       "faults-further-ordered",
		table:       "faults_further_ordered",
		ordered:     true,
		extraConfig: "delivery: outbox",
		weight:      10,
	},
	{
		name:        "slow.further",
		way:         Further,
		topic:       slowTopic + "-further",
		table:       "faults_slow_further",
		extraConfig: "timeout: 1m",
		gate:        3,
		weight:      1,
	},
}

// proxiedKinds are the kinds of the service behind the proxy. They share a
// topic, because the proxy caches each route by itself.
var proxiedKinds = []kind{
	{name: "proxied", way: Proxied, topic: proxiedTopic, table: "faults_proxied", weight: 1},
	{name: "proxied.ordered", way: Proxied, topic: proxiedTopic, table: "faults_proxied", ordered: true, weight: 2},
}

// itemsTopic returns the topic of the kind's further messages. Each transaction
// has two, with the tags 1 and 2.
func (k kind) itemsTopic() string { return k.topic + "-items" }

// wayOf returns the way of a kind of the load, or of published messages.
func wayOf(name string) Way {
	for _, list := range [][]kind{kinds, proxiedKinds} {
		for _, k := range list {
			if k.name == name {
				return k.way
			}
		}
	}
	return Publish
}

// tables returns the DDL of the kinds' business tables.
func tables(list []kind) string {
	var b strings.Builder
	for _, k := range list {
		if k.table != "" {
			fmt.Fprintf(&b, "CREATE TABLE public.%s "+
				"(id text PRIMARY KEY, shard_key text NOT NULL, n bigint NOT NULL CHECK (n >= 0));\n", k.table)
		}
	}
	return b.String()
}

// topics returns the topics of the replicas, and whether each is ordered.
func topics() map[string]bool {
	ordered := map[string]bool{externalTopic: false, publishedTopics[0]: false, publishedTopics[1]: true}
	for i, topic := range quietTopics {
		ordered[topic] = i%2 == 1
	}
	for _, k := range kinds {
		ordered[k.topic] = false
		if k.way == Further {
			ordered[k.itemsTopic()] = k.ordered
		}
	}
	return ordered
}

// configuration returns the YAML of the replicas' topics and kinds.
func configuration() string {
	var lines []string
	for topic, ordered := range topics() {
		lines = append(lines, fmt.Sprintf("  %s: {ordered: %t}\n", topic, ordered))
	}

	slices.Sort(lines)
	return "topics:\n" + strings.Join(lines, "") + kindsYAML(kinds)
}

func kindsYAML(list []kind) string {
	var b strings.Builder
	b.WriteString("kinds:\n")

	for i, k := range list {
		batch := i%2 == 0 // faults hit local transactions in batches and outside of them
		fmt.Fprintf(&b, "  %s:\n    topic: %s\n    ordered: %t\n    fixed_tag: false\n    batch: %t\n    %s\n",
			k.name, k.topic, k.ordered, batch, k.extraConfig)

		if k.table == "" {
			b.WriteString("    path: /v1/orders\n    tag: created\n    local: {handler: orders}\n")
		} else {
			// The local transactions sleep, so that every fault hits some of
			// them between the half message and END_TRANSACTION.
			wait := "pg_sleep(0.04 * random())"
			if k.gate > 0 {
				wait += fmt.Sprintf(", pg_advisory_xact_lock_shared(32, %d)", k.gate)
			}
			fmt.Fprintf(&b, "    local:\n      sql: |\n        SELECT %s;\n"+
				"        INSERT INTO public.%s (id, shard_key, n)\n"+
				"        VALUES (@id, @shard_key, (@payload->>'n')::bigint) RETURNING n\n", wait, k.table)
		}

		if k.way == Further {
			fmt.Fprintf(&b, "    messages: [{topic: %s, each: /payload/items, tag: /item}]\n", k.itemsTopic())
		}
	}

	return b.String()
}

// itemsJSON is the part of a payload that gives a kind with further messages
// two of them.
const itemsJSON = `"items": ["1", "2"]`

// loads returns the payloads for the kinds. The tables refuse negative numbers.
func loads(list []kind) []verify.KindLoad {
	var loads []verify.KindLoad
	for _, k := range list {
		l := verify.KindLoad{Name: k.name, Weight: k.weight, Ordered: k.ordered}
		if k.table != "" {
			l.Payload = `{"n": {{n}}, "pad": "{{pad:100}}", ` + itemsJSON + `}`
			l.Rejected = `{"n": -1{{n}}, ` + itemsJSON + `}`
		}
		loads = append(loads, l)
	}
	return loads
}
