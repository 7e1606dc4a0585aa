//go:build linux && long

package main

import (
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestShortRun runs the shortest form of the benchmark. It checks that all
// contenders answer without errors, that all results exist, and that the
// service has kept its promises. It demands little speed, because machines that
// run tests are busy.
func TestShortRun(t *testing.T) {
	dir := t.TempDir()
	o := options{
		Only:        "plain,sql,outbox",
		Rounds:      1,
		Duration:    2 * time.Second,
		Warm:        100 * time.Millisecond,
		Cold:        2 * time.Second,
		Connections: 8,
		Rates:       "0.5",
		OpenRounds:  1,
		Delay:       5 * time.Millisecond,
		Root:        "../..",
		JSON:        filepath.Join(dir, "bench.json"),
		SVG:         filepath.Join(dir, "bench.svg"),
	}

	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range r.Contenders {
		checkFloor(t, &c)

		roundTrips := map[string]float64{"plain": 1, "sql": 3, "outbox": 1}[c.Name]
		if got, least := c.Delayed[0].P50, roundTrips*milliseconds(2*o.Delay); got < least {
			t.Errorf("%s: got %g ms across the network, want at least %g", c.Name, got, least)
		}
	}

	var text strings.Builder
	if err := r.write(&text); err != nil {
		t.Fatal(err)
	}
	t.Log(text.String())

	var read results
	written, err := os.ReadFile(o.JSON)
	if err == nil {
		err = json.Unmarshal(written, &read)
	}
	if err != nil || len(read.Contenders) != 3 || read.Machine.Settings["fsync"] != "on" || read.Machine.Kernel == "" {
		t.Errorf("the JSON file: %v\n%s", err, written)
	}

	checkXML(t, o.SVG)
}

// A restart before each turn would compare new sessions of txsvc with Java's warm ones.
func TestTurnsKeepTheirProcess(t *testing.T) {
	b := &bench{options: options{Only: "sql,outbox,outbatch", Duration: time.Second, Connections: 2, Root: "../.."}}
	defer b.close()
	if err := b.prepare(t.Context()); err != nil {
		t.Fatal(err)
	}

	var pids []int
	for _, c := range slices.Repeat(b.list, 2) {
		if err := b.attach(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		pids = append(pids, c.running.PID())
	}

	plain, batching := pids[0], pids[2]
	if want := []int{plain, plain, batching, plain, plain, batching}; !slices.Equal(pids, want) || plain == batching {
		t.Errorf("got the processes %v, want one for sql and outbox, and another for outbatch", pids)
	}
}

func checkFloor(t *testing.T, c *outcome) {
	t.Helper()
	const floor = 5 // transactions per second
	if c.Closed.PerSecond < floor {
		t.Errorf("%s: got %g per second, want at least %d", c.Name, c.Closed.PerSecond, floor)
	}

	messages := c.Name != "plain"
	for _, s := range append([]summary{c.Closed}, c.Open...) {
		if s.Errors > 0 || s.P50 <= 0 || s.P99 < s.P50 || s.P999 < s.P99 {
			t.Errorf("%s: got %+v, want growing quantiles, and no errors", c.Name, s)
		}
		if s.Service <= 0 || s.Postgres <= 0 || s.WAL < 100 || messages && s.Broker <= 0 {
			t.Errorf("%s: got no CPU time or WAL: %+v", c.Name, s)
		}
	}

	one := ratio{1, 1, 1}
	if q := c.Closed.OfPlain; q == nil || q.PerSecond.Median <= 0 ||
		!messages && *q != (quotients{one, one, one, one, one, one}) {
		t.Errorf("%s: got the multiples of plain %+v", c.Name, q)
	}

	if len(c.Open) != 1 || c.Open[0].Part != .5 || c.Open[0].Rate > c.Closed.PerSecond {
		t.Errorf("%s: got the open loops %+v, want one at half of %g", c.Name, c.Open, c.Closed.PerSecond)
	}

	switch f := c.Found; {
	case f == nil || len(f.Classes) > 0 || f.Answered == 0 || f.Committed < f.Answered:
		t.Errorf("%s: verified: got %+v, want all answered ones committed", c.Name, f)
	case messages && f.Visible != f.Committed:
		t.Errorf("%s: got %d messages of %d committed transactions", c.Name, f.Visible, f.Committed)
	}
}

func checkXML(t *testing.T, file string) {
	t.Helper()
	in, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()

	decoder := xml.NewDecoder(in)
	for {
		if _, err := decoder.Token(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatalf("the chart: %v", err)
		}
	}
}
