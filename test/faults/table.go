package faults

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"text/tabwriter"
)

// WayResult sums up one column of the table of faults against ways.
type WayResult struct {
	Sweep Sweep `json:"sweep"`
	// Violations that the checks of the rounds have found; the sweep may find
	// them again.
	RoundFindings int `json:"round_findings"`
	SweepFindings int `json:"sweep_findings"`
}

// addSweep adds a part of the final count.
func (r *Result) addSweep(way Way, s Sweep, findings []string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.Sweep.add(s)
	r.Ways[way].Sweep.add(s)
	r.Ways[way].SweepFindings += len(findings)
	r.Findings = append(r.Findings, findings...)
}

// judgeTable adds a finding for each cell that is empty without a reason, for
// each fault with too few proved cuts, and for each way that has committed nothing.
func (r *Result) judgeTable() {
	for _, row := range r.Rows {
		for _, way := range unreached(row.Ways) {
			r.addFinding("table: %s has met no message of the way %q, and no reason is given", row.Fault, way)
		}
		if row.lacksProvedCuts() {
			r.addFinding("table: %s gave its whole proof in %d of %d injections, want %d",
				row.Fault, row.Proved, row.Count+row.Repeats, row.Count)
		}
	}

	for _, way := range ways {
		if r.Ways[way].Sweep.Committed == 0 {
			r.addFinding("table: the way %q has committed nothing", way)
		}
	}
}

// printWays writes the table of faults against ways.
func (r *Result) printWays(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	line := func(name string, cell func(Way) string) {
		fmt.Fprint(t, name, "\t")
		for _, way := range ways {
			fmt.Fprint(t, cell(way), "\t")
		}
		fmt.Fprintln(t)
	}

	line("under way during", func(way Way) string { return string(way) })
	reasons := make(map[int]bool)
	for _, row := range r.Rows {
		line(row.Fault, func(way Way) string {
			if n := whyEmpty(row.Fault, way); n > 0 {
				reasons[n] = true
				return fmt.Sprintf("(%d)", n)
			}
			return strconv.Itoa(row.Ways[way])
		})
	}

	line("", func(Way) string { return "" })
	for _, sum := range []struct {
		name  string
		count func(*WayResult) int
	}{
		{"committed", func(w *WayResult) int { return w.Sweep.Committed }},
		{"visible", func(w *WayResult) int { return w.Sweep.Visible }},
		{"back after a cut", func(w *WayResult) int { return w.Sweep.Back }},
		{"cut off", func(w *WayResult) int { return w.Sweep.CutOff }},
		{"announced copies", func(w *WayResult) int { return w.Sweep.SentAgain + w.Sweep.LeftBehind }},
		{"copies from resends", func(w *WayResult) int { return w.Sweep.Resent }},
		{"lost", func(w *WayResult) int { return w.Sweep.Lost }},
		{"doubled", func(w *WayResult) int { return w.Sweep.Doubled }},
		{"ghost", func(w *WayResult) int { return w.Sweep.Ghost }},
		{"findings in rounds", func(w *WayResult) int { return w.RoundFindings }},
		{"findings at the end", func(w *WayResult) int { return w.SweepFindings }},
	} {
		line(sum.name, func(way Way) string { return strconv.Itoa(sum.count(r.Ways[way])) })
	}
	if err := t.Flush(); err != nil {
		return err
	}

	for _, n := range slices.Sorted(maps.Keys(reasons)) {
		fmt.Fprintf(w, "(%d) %s\n", n, allowedEmptyCells[n-1].reason)
	}
	return nil
}
