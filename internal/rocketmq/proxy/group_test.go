package proxy

import (
	"fmt"
	"strings"
	"testing"
)

// TestBucket compares bucket with the queues that a proxy of RocketMQ 5.4.0 chose among eight.
func TestBucket(t *testing.T) {
	for group, want := range map[string]int{"a": 0, "b": 5, "customer-7": 7, "kß": 5} {
		if got := bucket(group, 8); got != want {
			t.Errorf("%s: got place %d, want %d", group, got, want)
		}
	}
}

// TestGroupFor: for each key and place, the group is valid, stable and unique.
func TestGroupFor(t *testing.T) {
	seen := make(map[string]string)
	for _, key := range []string{"", " ", "customer-7", "customer-8", "a\tb", strings.Repeat("ü", 100), strings.Repeat("x", 60), strings.Repeat("x", 61)} {
		for _, of := range []int{1, 8, 60} {
			for place := range of {
				group, as := GroupFor(key, place, of), fmt.Sprintf("%q at %d of %d", key, place, of)
				if got := bucket(group, of); got != place || !isGroup(group) || group != GroupFor(key, place, of) {
					t.Errorf("%s: got the group %q, which leads to %d", as, group, got)
				}
				if other, ok := seen[group]; ok && other != key {
					t.Errorf("%s: %q has the group %q, too", as, other, group)
				}
				seen[group] = key
			}
		}
	}
}
