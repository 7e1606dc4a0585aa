//go:build full || long

package ways

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
)

// filterCase is a subscription, with a predicate for the messages that it should get.
type filterCase struct {
	name, expression string
	match            func(l labels) bool
	clients          string // go, java or both
}

// amount returns the property "amount" as a number, or -1 if it is missing or
// not a number.
func amount(l labels) int {
	n, err := strconv.Atoi(l.Properties["amount"])
	if err != nil {
		return -1
	}
	return n
}

// filters lists the subscriptions, and the clients that try each.
// rocketmq-client-go cannot filter by tags outside ASCII, because it hashes a
// tag's bytes while the broker hashes its UTF-16 units.
var filters = []filterCase{
	{"all", "*", func(labels) bool { return true }, "both"},
	{"tag", "created", func(l labels) bool { return l.Tag == "created" }, "both"},
	{"two-tags", "created || amended", func(l labels) bool { return l.Tag != "Größe ü" }, "go"},
	{"odd-tag", "Größe ü", func(l labels) bool { return l.Tag == "Größe ü" }, "java"},
	{"no-such-tag", "creat", func(labels) bool { return false }, "go"},
	{"equal", "sql:region = 'Köln'", func(l labels) bool { return l.Properties["region"] == "Köln" }, "go"},
	{
		"number",
		"sql:amount > 10 AND amount <= 1000",
		func(l labels) bool { return amount(l) > 10 && amount(l) <= 1000 },
		"both",
	},
	{"tags", "sql:TAGS IN ('amended', 'Größe ü') AND amount IS NOT NULL", func(l labels) bool {
		return (l.Tag == "amended" || l.Tag == "Größe ü") && l.Properties["amount"] != ""
	}, "go"},
	{"missing", "sql:region IS NULL", func(l labels) bool { return l.Properties["region"] == "" }, "go"},
	{
		"emoji",
		"sql:mood = '🚚' OR region = '東京'",
		func(l labels) bool { return l.Properties["mood"] == "🚚" || l.Properties["region"] == "東京" },
		"both",
	},
}

// TestFilters: consumers' tag and SQL92 filters work for transactions, and for
// messages in each mode.
func TestFilters(t *testing.T) {
	t.Parallel()
	e, s := startWithFreeTags(t)

	sent := make(map[string]labels) // by message id
	for _, tag := range []string{"created", "amended", "Größe ü"} {
		for _, p := range []map[string]string{
			{"region": "Köln", "amount": "9"}, {"region": "東京", "amount": "10"},
			{"region": "Köln", "amount": "1000"}, {"amount": "11", "mood": "🚚"}, {"note": "x"},
		} {
			l := labels{tag, p}
			for _, id := range sendEveryWay(e, s, l) {
				sent[id] = l
			}
		}
	}
	e2e.AwaitMessages(e, len(sent))

	for name, program := range map[string]func(*testing.T) *exec.Cmd{"go": goConsumers, "java": javaConsumers} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			used := slices.DeleteFunc(slices.Clone(filters), func(f filterCase) bool {
				return f.clients != name && f.clients != "both"
			})
			var subscriptions []subscription
			for _, f := range used {
				subscriptions = append(subscriptions, subscription{
					group: e.Group + "-" + name + "-" + f.name,
					tag:   f.expression,
				})
			}

			b := consume(e, t, program(t), subscriptions)
			for i, f := range used {
				assertFiltered(t, b, subscriptions[i], sent, f.match)
			}
		})
	}
}

// assertFiltered waits until the consumer has as many messages as its filter
// matches, and checks that they are the right ones. The unfiltered consumer has
// received everything by then, so extra messages would show, too.
func assertFiltered(t *testing.T, b *inbox, s subscription, sent map[string]labels, match func(l labels) bool) {
	t.Helper()
	want := make(map[string]bool)
	for id, l := range sent {
		if match(l) {
			want[id] = true
		}
	}

	got := make(map[string]bool)
	await.Success(t, 3*time.Minute, func() error {
		for _, m := range b.of(s.group) {
			got[m.MessageID] = true
		}
		if len(got) < len(want) {
			return fmt.Errorf("%s: consumer %s has got %d messages, want %d", s.tag, s.group, len(got), len(want))
		}
		return nil
	})

	if !maps.Equal(want, got) {
		t.Errorf("%s: got %v, want %v", s.tag, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
}
