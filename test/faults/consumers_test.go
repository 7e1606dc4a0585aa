package faults

import (
	"strings"
	"testing"

	"github.com/txsvc/txsvc/test/harness/consumers"
)

// messages returns a message for each letter. "A" is derived from "a", and "B" is
// the second installation's "b".
func messages(letters string) (list []consumers.Message) {
	for _, letter := range letters {
		origin := map[rune]string{'A': originInvoice, 'B': originSecond}[letter]
		list = append(list, consumers.Message{ID: strings.ToLower(string(letter)), Origin: origin})
	}
	return list
}

func TestCountConsumed(t *testing.T) {
	committed := map[string]expected{"a": {"key", 1}, "b": {"key", 2}, "c": {"key", 0}}

	for _, tc := range []struct {
		deliveries, effects string
		want                Consumed
	}{
		{"abc", "abc", Consumed{Once: 3}},
		{"abac", "abc", Consumed{Once: 3, Repeats: 1}},
		{"abac", "abac", Consumed{Once: 2, Doubled: 1, Repeats: 1}},
		{"bac", "bac", Consumed{Once: 3, Inversions: 1}},
		{"b", "b", Consumed{Once: 1, Missed: 2}},
		{"abc", "ab", Consumed{Once: 2, Skipped: 1}},
		{"abABBc", "abABc", Consumed{Once: 3, Derived: 1, Second: 1}},
		{"abABc", "abc", Consumed{Once: 3, Skipped: 2}},
		{"Abc", "Abc", Consumed{Once: 2, Missed: 1, Derived: 1}},
	} {
		want := tc.want
		want.Committed = 3

		got, findings := countConsumed("", committed, messages(tc.deliveries), messages(tc.effects))
		if got != want || len(findings) != want.Missed+want.Skipped+want.Doubled+want.Inversions {
			t.Errorf("%s, %s: got %+v and %q, want %+v", tc.deliveries, tc.effects, got, findings, want)
		}
	}
}
