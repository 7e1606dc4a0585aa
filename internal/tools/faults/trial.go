package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/txsvc/txsvc/internal/verify"
)

// trial is the load of one round, with its check.
type trial struct{ run *verify.Run }

// settleLimit limits each wait of the suite for the service to catch up, for example to deliver all pending messages. Messages
// that wait for a broker's restart take longest.
const settleLimit = 2 * time.Minute

func newTrial(ctx context.Context, w *world, o Options, number int) (*trial, error) {
	stack := verify.Stack{
		URLs: w.urls(), DatabaseURL: w.stack.EitherURL(), Broker: verify.Broker{Nameservers: w.stack.Nameservers()},
	}
	load := verify.Load{
		Run: fmt.Sprintf("s%dr%d", o.Seed, number), Seed: o.Seed + uint64(number), Kinds: loads(), Keys: keyCount, Duration: time.Hour, // the round cancels the load earlier
		Rate: o.Rate, Concurrency: o.Concurrency, RequestTimeout: 15 * time.Second, RetryFor: retryFor, Shares: verify.DefaultShares(),
	}
	journal := filepath.Join(w.dir, fmt.Sprintf("round-%d.journal", number))
	run, err := verify.Start(ctx, stack, load, verify.Options{Journal: journal, Settle: settleLimit, Logger: w.log})
	if err != nil {
		return nil, fmt.Errorf("preparing the load: %w", err)
	}
	return &trial{run}, nil
}

// keyCount is the number of shard keys in the load. It is small, so that transactions with the same key overlap.
const keyCount = 500

// retryFor is how long a client repeats a request. It is short, because otherwise all clients would soon wait for the broken
// part.
const retryFor = 6 * time.Second

func (t *trial) load(ctx context.Context) error { return t.run.Load(ctx) }

func (t *trial) posted() int { return int(t.run.Progress().Done) }

// warm returns an error until warmAfter transactions are done. Orders that later transactions refer to must be committed before
// the first fault.
func (t *trial) warm() error {
	if done := t.posted(); done < warmAfter {
		return fmt.Errorf("%d transactions are done", done)
	}
	return nil
}

const warmAfter = 150

// check verifies the round, closes the verify.Run, and returns the counts and the violations. After a violation, the run's
// journal file is kept.
func (t *trial) check(ctx context.Context) (Counts, []string, error) {
	report, err := t.run.Check(ctx)
	if err != nil {
		return Counts{}, nil, err
	}
	var findings []string
	for _, f := range report.Findings {
		findings = append(findings, fmt.Sprintf("%s: %s: %s", f.Class, f.ID, f.Detail))
	}
	for _, what := range report.Unproven {
		findings = append(findings, "not proved: "+what)
	}
	if len(findings) > 0 {
		return countsOf(report), findings, errors.Join(writeReport(t.run.Journal()+".json", report), t.run.Close())
	}
	return countsOf(report), nil, errors.Join(t.run.Close(), os.Remove(t.run.Journal()))
}

func writeReport(path string, report *verify.Report) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600) //nolint:gosec // in the run's directory
	if err != nil {
		return err
	}
	return errors.Join(report.WriteJSON(f), f.Close())
}

func countsOf(r *verify.Report) Counts {
	return Counts{
		Posted: int(r.Posted), Committed: int(r.Committed), Visible: int(r.Visible + r.Doubled), Unknown: int(r.Answers["post"]["unknown"]),
		Lost: int(r.Lost), Doubled: int(r.Doubled), LeftBehind: int(r.LeftBehind), Ghost: int(r.Ghosts), WrongQueue: int(r.WrongQueue), Inversions: int(r.Inversions),
		FalseAnswers: int(r.FalseAnswers), Other: int(r.WrongContent+r.Unsent) + len(r.Unproven),
	}
}
