//go:build full || long

package counts

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
)

const (
	file            = "counts.json"
	allocationsUnit = "allocations"
	bytesUnit       = "bytes"
	maxGrowth       = 1.1
)

var (
	update = flag.Bool("update", false, "write the counts into "+file)
	units  = []string{instructionsUnit(oldest), instructionsUnit(newest), allocationsUnit, bytesUnit}
)

func instructionsUnit(version string) string { return "thousand instructions on " + version }

// table has the counts for one message, by way and unit.
type table map[string]map[string]float64

func readTable() (table, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}

	var t table
	err = json.Unmarshal(text, &t)

	return t, err
}

func (t table) write() error {
	text, err := json.MarshalIndent(t, "", "  ")
	if err != nil {
		return err
	}

	return os.WriteFile(file, append(text, '\n'), 0o644)
}

func (t table) String() string {
	var text strings.Builder
	columns := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)

	fmt.Fprintln(columns, "for one message\t"+strings.Join(units, "\t"))
	for _, w := range ways {
		fmt.Fprint(columns, w.name)
		for _, unit := range units {
			if count, ok := t[w.name][unit]; ok {
				fmt.Fprint(columns, "\t", count)
			}
		}
		fmt.Fprintln(columns)
	}
	_ = columns.Flush() // a builder returns no errors

	return text.String()
}

// changesFrom describes each count that has grown by a tenth. Other processors
// need other instructions, so these are scaled by those of the reference.
func (t table) changesFrom(stored table) (changes []string) {
	for _, w := range ways {
		for _, unit := range units {
			before := stored[w.name][unit]
			if scale := stored[reference][unit]; scale > 0 {
				before *= t[reference][unit] / scale
			}

			if got := t[w.name][unit]; got > 0 && got >= before*maxGrowth {
				changes = append(changes, fmt.Sprintf("%s: got %v %s, want less than a tenth above %.5g",
					w.name, got, unit, before))
			}
		}
	}

	return changes
}

func TestGrowthByATenthFails(t *testing.T) {
	instructions := instructionsUnit(oldest)
	stored := table{reference: {instructions: 100}, "HTTP: outbox": {instructions: 300, allocationsUnit: 120}}

	got := table{reference: {instructions: 200}, "HTTP: outbox": {instructions: 650, allocationsUnit: 133}}
	want := []string{"HTTP: outbox: got 133 allocations, want less than a tenth above 120"}
	if changes := got.changesFrom(stored); !slices.Equal(changes, want) {
		t.Errorf("got %q, want %q", changes, want)
	}

	got = table{reference: {instructions: 100}, "HTTP: outbox": {instructions: 331, allocationsUnit: 131}}
	want = []string{"HTTP: outbox: got 331 " + instructions + ", want less than a tenth above 300"}
	if changes := got.changesFrom(stored); !slices.Equal(changes, want) {
		t.Errorf("got %q, want %q", changes, want)
	}
}
