//go:build long

package setups

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

var compatFile = flag.String("compat-page", "", "the page whose table gets the results of TestCompatibility")

const compatHeader = "| RocketMQ | PostgreSQL | broker setup | transactions |\n|---|---|---|---|\n"

// compatPage replaces the table of docs/compatibility.md by the results of this
// run, so that the page never mixes results of different code.
type compatPage struct {
	before, after string // the text around the rows

	mu   sync.Mutex
	rows []string
}

func newCompatPage(t *testing.T) *compatPage {
	if *compatFile == "" {
		return nil
	}

	text, err := os.ReadFile(*compatFile)
	if err != nil {
		t.Fatal(err)
	}
	before, after, found := strings.Cut(string(text), compatHeader)
	if !found {
		t.Fatalf("%s has no table with the header %q", *compatFile, compatHeader)
	}

	for strings.HasPrefix(after, "|") {
		_, after, _ = strings.Cut(after, "\n")
	}
	return &compatPage{before: before + compatHeader, after: after}
}

// record adds the result of a test to the table.
func (p *compatPage) record(t *testing.T, o devstack.Options, setup string, committed uint64) {
	result := fmt.Sprintf("%d,%03d", committed/1000, committed%1000)
	if t.Failed() {
		result = "**failed**"
	}

	version := cmp.Or(o.RocketMQVersion, devstack.RocketMQVersion)
	row := fmt.Sprintf("| %s | %s | %s | %s |\n", version, o.PostgresVersion, setup, result)
	t.Log(row)
	if p == nil {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.rows = append(p.rows, row)
	slices.Sort(p.rows)
	if err := os.WriteFile(*compatFile, []byte(p.before+strings.Join(p.rows, "")+p.after), 0o644); err != nil {
		t.Error(err)
	}
}
