package wire

import (
	"fmt"
	"strings"
	"testing"
)

// TestBucket compares bucket with the queues that a proxy of RocketMQ 5.4.0
// chose among eight.
func TestBucket(t *testing.T) {
	for group, want := range map[string]int{"a": 0, "b": 5, "customer-7": 7, "kß": 5} {
		if got := bucket(javaHash(0, group), 8); got != want {
			t.Errorf("%s: got place %d, want %d", group, got, want)
		}
	}
}

// TestGroupFor: for each key and place, the group is valid, stable and unique.
func TestGroupFor(t *testing.T) {
	seen := make(map[string]string)
	for _, key := range []string{
		"", " ", "customer-7", "customer-8", "a\tb", strings.Repeat("ü", 100),
		strings.Repeat("x", 60), strings.Repeat("x", 61),
	} {
		for _, of := range []int{1, 8, 60} {
			for place := range of {
				group := GroupFor(key, Place{place, of})
				as := fmt.Sprintf("%q at %d of %d", key, place, of)
				got := bucket(javaHash(0, group), of)
				if got != place || !isValidGroup(group) || group != GroupFor(key, Place{place, of}) {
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

// TestFit: two places fit exactly if some group leads to both, and GroupFor
// then finds one.
func TestFit(t *testing.T) {
	var places []Place
	for of := 1; of <= 12; of++ {
		for index := range of {
			places = append(places, Place{index, of})
		}
	}

	possible := make(map[[2]Place]bool)
	for hash := range int32(5000) {
		for a := 1; a <= 12; a++ {
			for b := 1; b <= 12; b++ {
				possible[[2]Place{{bucket(hash, a), a}, {bucket(hash, b), b}}] = true
			}
		}
	}

	for _, a := range places {
		for _, b := range places {
			want := possible[[2]Place{a, b}]
			if got := Fit(a, b); got != want {
				t.Fatalf("%v and %v: got %t, want %t", a, b, got, want)
			}

			if !want {
				continue
			}
			if group := GroupFor("key", a, b); !a.Receives(group) || !b.Receives(group) {
				t.Errorf("got the group %q, want one that leads to %v and %v", group, a, b)
			}
		}
	}
}
