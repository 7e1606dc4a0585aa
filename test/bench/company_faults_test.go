package main

import (
	"slices"
	"testing"
)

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
