package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/tools/verify"
)

// trial is the load of one round, with its check: requests to the replicas,
// requests to the replica behind the proxy, and sessions that publish in SQL.
// The participant and the shop make their own loads, through all rounds.
type trial struct {
	world           *world
	direct, proxied *verify.Run
	publishing      []verify.PublishLoad
	published       chan publishResult
	started         *watch
	loadHalves      func(ctx context.Context)
}

type publishResult struct {
	report *verify.PublishReport
	err    error
}

// settleTimeout limits each wait of the suite for the service to catch up, for
// example to deliver all pending messages. Messages that wait for a broker's
// restart take longest.
const settleTimeout = 2 * time.Minute

const (
	// keyCount is the number of shard keys in the load. It is small, so that
	// transactions with the same key overlap.
	keyCount = 500
	// proxiedKeys is smaller still, so that each key has messages before,
	// during and after a fault, even at a low rate.
	proxiedKeys = 32
	// quietKeys is the number of shard keys in each of quietTopics, for the same
	// reason.
	quietKeys = 16
	// steadySessions is the number of sessions of each load that publishes all the
	// time.
	steadySessions = 8
)

// untilCancelled is the duration of a load that its round ends. A round can take
// much longer than planned, because faults wait for each other.
const untilCancelled = 30 * 24 * time.Hour

// retryFor is how long a client repeats a request. It is short, because
// otherwise all clients would soon wait for the broken part.
const retryFor = 6 * time.Second

func newTrial(ctx context.Context, w *world, o Options, number int) (t *trial, err error) {
	t = &trial{world: w, started: w.watch("")}

	load := verify.Load{
		Run:            fmt.Sprintf("s%dr%d", o.Seed, number),
		Seed:           o.Seed + uint64(number),
		Kinds:          loads(kinds),
		Keys:           keyCount,
		Duration:       untilCancelled,
		Rate:           o.Rate,
		Concurrency:    o.Concurrency,
		RequestTimeout: 15 * time.Second,
		RetryFor:       retryFor,
		Shares:         verify.DefaultShares(),
	}

	options := w.verifyOptions()
	options.Journal = filepath.Join(w.dir, fmt.Sprintf("round-%d.journal", number))
	options.Excuses.Repaired = w.cuts.has
	t.direct, err = verify.Start(ctx, w.verifyStack(w.urls(), w.writableURL), load, options)
	if err != nil {
		return nil, fmt.Errorf("preparing the load: %w", err)
	}

	busy := publishLoad(load.Run, load.Seed, steadySessions)
	// A transaction has two messages on average.
	busy.OpenFor = time.Duration(2 * steadySessions / o.sideRate() * float64(time.Second))

	quiet := busy
	quiet.Run += "q"
	quiet.Topics = quietTopics
	quiet.Keys = quietKeys

	t.publishing = []verify.PublishLoad{busy, quiet}
	t.published = make(chan publishResult, len(t.publishing))

	load.Run += "p"
	t.loadHalves = func(ctx context.Context) { w.loadHalves(ctx, load.Run, o.sideRate()) }
	load.Kinds = loads(proxiedKinds)
	load.Keys = proxiedKeys
	load.Rate = o.sideRate()
	load.Concurrency = max(o.Concurrency/4, 8)

	options.Journal = filepath.Join(w.dir, fmt.Sprintf("round-%d-proxied.journal", number))
	copies := sync.OnceValue(func() announced { // the check asks only after everything is delivered
		a, _ := w.announced(context.WithoutCancel(ctx)) // without the log, no copy is excused
		return a
	})
	options.Excuses.CutOff = w.cuts.has // the message that reveals a loss overtakes the erased ones
	options.Excuses.SentAgain = func(id string) int { return copies().sentAgain[id] + copies().resent[id] }
	options.Excuses.Strayed = func(id string) int { return copies().strayed[id] }

	proxiedStack := w.verifyStack([]string{w.proxied.url()}, inProxiedDatabase(w.writableURL))
	t.proxied, err = verify.Start(ctx, proxiedStack, load, options)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("preparing the load behind the proxy: %w", err), t.direct.Close())
	}

	return t, nil
}

func (w *world) verifyStack(urls []string, databaseURL string) verify.Stack {
	return verify.Stack{URLs: urls, DatabaseURL: databaseURL, Broker: verify.Broker{Nameservers: w.stack.Nameservers()}}
}

func (w *world) verifyOptions() verify.Options {
	return verify.Options{
		Settle: settleTimeout, Logger: w.log,
		Begun: func(kind string) func() { return w.tallies[wayOf(kind)].begin() },
	}
}

// load runs the loads until ctx ends. The sessions that publish then begin
// their check by themselves.
func (t *trial) load(ctx context.Context) error {
	for _, load := range t.publishing {
		go func() { t.published <- t.world.publish(ctx, load) }()
	}

	var requests errgroup.Group
	requests.Go(func() error { return t.direct.Load(ctx) })
	requests.Go(func() error { return t.proxied.Load(ctx) })
	t.loadHalves(ctx)
	return requests.Wait()
}

func (t *trial) posted() int { return int(t.direct.Progress().Done + t.proxied.Progress().Done) }

// checkWarm returns an error until warmupCount transactions are done, and the
// loads of all ways run. Orders that later transactions refer to must be
// committed before the first fault.
func (t *trial) checkWarm() error {
	if done := t.direct.Progress().Done; done < warmupCount {
		return fmt.Errorf("%d transactions are done", done)
	}
	if idle := unreached(t.started.cells()); len(idle) > 0 {
		return fmt.Errorf("no message of %q has begun", idle)
	}
	return nil
}

const warmupCount = 150

// verdict is the result of the checks of one round.
type verdict struct {
	counts   Counts
	findings []string
	found    map[Way]int // violations
}

// check verifies the round, and closes its runs. After a violation, the journal
// of that run is kept.
func (t *trial) check(ctx context.Context) (*verdict, error) {
	v := &verdict{found: make(map[Way]int)}
	err := errors.Join(v.addRun(ctx, t.direct), v.addRun(ctx, t.proxied))

	for range t.publishing {
		published := <-t.published
		if published.err == nil {
			v.addPublished(published.report)
		}
		err = errors.Join(err, published.err)
	}

	return v, err
}

func (v *verdict) addRun(ctx context.Context, run *verify.Run) error {
	r, err := run.Check(ctx)
	if err != nil {
		return err
	}
	v.counts.add(Counts{
		Posted:       int(r.Posted),
		Committed:    int(r.Committed),
		Visible:      int(r.Visible + r.Doubled + r.SentAgain),
		Unknown:      int(r.Answers["post"]["unknown"]),
		Lost:         int(r.Lost),
		Doubled:      int(r.Doubled),
		LeftBehind:   int(r.LeftBehind),
		Ghost:        int(r.Ghosts),
		WrongQueue:   int(r.WrongQueue),
		Inversions:   int(r.Inversions),
		FalseAnswers: int(r.FalseAnswers),
		Other:        int(r.HalfDone+r.WrongContent+r.Unsent) + len(r.Unproven),
		SentAgain:    int(r.SentAgain),
		RepairedLate: int(r.RepairedLate),
	})

	for _, k := range r.Kinds {
		v.found[wayOf(k.Name)] += int(k.Violations)
	}
	for _, f := range r.Findings {
		v.findings = append(v.findings, fmt.Sprintf("%s: %s: %s", f.Class, f.ID, f.Detail))
	}
	v.addUnproven(r.Unproven)

	if r.Verdict != verify.Proved {
		return errors.Join(writeReport(run.Journal()+".json", r), run.Close())
	}
	return errors.Join(run.Close(), os.Remove(run.Journal()))
}

func (v *verdict) addPublished(r *verify.PublishReport) {
	v.counts.add(Counts{
		Posted:           r.Committed + r.RolledBack,
		Committed:        r.Committed,
		Visible:          r.Visible - r.LeftBehind,
		Lost:             r.Lost,
		Doubled:          r.Doubled,
		LeftBehind:       r.LeftBehind,
		Ghost:            r.Ghosts,
		WrongQueue:       r.WrongQueue,
		Inversions:       r.Inversions,
		Other:            len(r.Unproven),
		Scheduled:        r.Scheduled,
		Cancelled:        r.Cancelled,
		CancelledTooLate: r.CancelledTooLate,
		Early:            r.Early,
	})

	v.found[Publish] += r.Early + r.Lost + r.Doubled + r.Ghosts + r.WrongQueue + r.Inversions
	v.findings = append(v.findings, r.Findings...)
	v.addUnproven(r.Unproven)
}

func (v *verdict) addUnproven(list []string) {
	for _, what := range list {
		v.findings = append(v.findings, "not proved: "+what)
	}
}

func writeReport(path string, report *verify.Report) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600) //nolint:gosec // in the run's directory
	if err != nil {
		return err
	}
	return errors.Join(report.WriteJSON(f), f.Close())
}
