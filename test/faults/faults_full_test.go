//go:build full || long

package faults

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"
)

// minRaceCores is the number of cores that the replicas need with the race
// detector. On two slow cores they starve, and their calls to the database time out.
const minRaceCores = 4

// TestShort injects each fault once, except those that need root or a machine
// of their own. Up to three run at a time, against three replicas. There must be
// no findings, so each way has run under each fault that can touch it. A fault
// waits until it strikes, and is repeated alone if other faults keep the load from
// it. `make faults` runs the long form.
func TestShort(t *testing.T) {
	dir, err := os.MkdirTemp("", "txsvc-faults-")
	if err != nil {
		t.Fatal(err)
	}

	var names []string
	for _, f := range Faults() {
		if !f.Root && !f.Heavy {
			names = append(names, f.Name)
		}
	}

	o := Options{ // with this seed, faults rarely wait for each other
		Seed:        207,
		PerFault:    1,
		Faults:      names,
		Round:       time.Hour,
		Rate:        25,
		External:    16,
		Concurrency: 96,
		Messages:    20_000,
		Rows:        50_000,
		Race:        runtime.NumCPU() >= minRaceCores,
		Dir:         dir,
		Log:         slog.New(slog.NewTextHandler(logTo{t}, nil)),
	}
	result, err := Run(t.Context(), o)
	if err != nil {
		t.Fatalf("%v (kept: %s)", err, dir)
	}

	for _, finding := range result.Findings {
		t.Error(finding)
	}
	if t.Failed() {
		t.Fatalf("logs and journals: %s", dir)
	}
	_ = os.RemoveAll(dir)

	for _, row := range result.Rows {
		if row.Count != 1 {
			t.Errorf("%s was injected %d times, want once", row.Fault, row.Count)
		}
		if row.Provable && row.Proved == 0 {
			t.Errorf("%s was not seen to strike, although it was repeated %d times, at last alone", row.Fault, row.Repeats)
		}
	}
	if got := result.Total.Committed; got < 1000 {
		t.Errorf("%d transactions were committed, want some thousand", got)
	}

	var table strings.Builder
	if err := result.Print(&table); err != nil {
		t.Fatal(err)
	}
	t.Log("\n" + table.String())
}

// A run that is interrupted has skipped faults and ceilings. It must not look
// like a pass, although its rounds have no findings.
func TestInterruptedRunFails(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	interruptAfterRound := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.MessageKey && a.Value.String() == "round checked" {
			interrupt()
		}
		return a
	}

	result, err := Run(ctx, Options{
		Seed:        207,
		PerFault:    20,
		Faults:      []string{"cut-database"},
		Round:       time.Millisecond,
		Rate:        25,
		External:    16,
		Concurrency: 96,
		Dir:         t.TempDir(),
		Log:         slog.New(slog.NewTextHandler(logTo{t}, &slog.HandlerOptions{ReplaceAttr: interruptAfterRound})),
	})
	if !errors.Is(err, errInterrupted) {
		t.Fatalf("got the error %v, want %q", err, errInterrupted)
	}
	if result.Rounds != 1 || len(result.Findings) != 0 {
		t.Errorf("got %d rounds and the findings %v, want one round without findings", result.Rounds, result.Findings)
	}
}

type logTo struct{ t *testing.T }

func (l logTo) Write(p []byte) (int, error) {
	l.t.Log(strings.TrimSpace(string(p)))
	return len(p), nil
}
