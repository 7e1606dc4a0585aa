package main

import (
	"encoding/xml"
	"path/filepath"
	"testing"
)

func TestIncidentReportJudgesTheLatestCells(t *testing.T) {
	file := filepath.Join(t.TempDir(), cellsFile)
	plot := filepath.Join(t.TempDir(), "plot.svg")

	for _, step := range []struct {
		name     string
		outage   float64
		behind   int
		wantMiss bool
	}{
		{"too slow", 60, 40, true},
		{"measured again", 60, 1, false},
		{"ten times as long", 600, 19, false},
		{"more than ten times as long", 600, 20, true},
	} {
		c := cellBehind(step.behind, calmSeconds)
		c.Outage = step.outage
		if err := appendCell(file, *c); err != nil {
			t.Fatal(err)
		}

		err := measure(t.Context(), []string{"-report", file, "-svg", plot})
		if (err != nil) != step.wantMiss {
			t.Errorf("%s: got %v, want a miss: %t", step.name, err, step.wantMiss)
		}
		if err := xml.Unmarshal([]byte(read(plot)), new(struct{})); err != nil {
			t.Errorf("%s: the plot: %v", step.name, err)
		}
	}
}
