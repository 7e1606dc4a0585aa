package main

import (
	"testing"

	"github.com/txsvc/txsvc/test/harness/consumers"
)

func TestIncidentGroupCounts(t *testing.T) {
	g := &consumerGroup{got: map[string]bool{}}
	g.count([]consumers.Message{{MessageID: "a"}, {MessageID: "b"}, {MessageID: "a"}})

	if missed, repeats := g.lacking([]string{"a", "b", "c"}), g.takeRepeats(); missed != 1 || repeats != 1 {
		t.Errorf("got %d missed and %d repeats, want 1 and 1: a repeat hides no loss", missed, repeats)
	}
	if got := g.takeRepeats(); got != 0 {
		t.Errorf("got %d repeats in the next cell, want 0", got)
	}
}
