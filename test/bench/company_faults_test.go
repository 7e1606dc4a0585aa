package main

import (
	"maps"
	"slices"
	"testing"
)

func TestOnlyRestartsHaveFurtherRounds(t *testing.T) {
	t.Parallel()

	for rounds, want := range map[int]map[string]int{
		3:  {"calm": 12, "slow": 3, "frozen": 3, "restarting": 12},
		20: {"calm": 20, "slow": 20, "frozen": 20, "restarting": 20},
	} {
		got := make(map[string]int)
		for _, trouble := range troubleTurns(rounds, 12) {
			got[trouble.name]++
		}
		if !maps.Equal(got, want) {
			t.Errorf("%d rounds: got the turns %v, want %v", rounds, got, want)
		}
	}
}

func TestTailsAreJudgedByMedians(t *testing.T) {
	t.Parallel()

	var report companyReport
	report.addTails("half", map[string][]float64{
		"calm":       {2000, 50, 40}, // the first round must excuse nothing
		"slow":       {900, 100, 60},
		"frozen":     {30, 101, 120},
		"restarting": {500, 400, 600},
	})

	want := []string{
		"| half, one broker slow: the others' p99 in ms, calm and troubled | 50.0 | 100.0 | 2.00 | 2 | ok |",
		"| half, one broker frozen: the others' p99 in ms, calm and troubled | 50.0 | 101.0 | 2.02 | 2 | MISS |",
		"| half, one broker restarting: the others' p99 in ms, calm and troubled | 50.0 | 500.0 | 10.00 | 2 | MISS |",
	}
	if !slices.Equal(report.rows, want) {
		t.Errorf("got the rows %q, want %q", report.rows, want)
	}
}
