package faults

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// Options are the options of a run. Seed, PerFault, Faults, Without and Round
// determine the plan.
type Options struct {
	Seed     uint64
	PerFault int           // how many times each fault is injected
	Faults   []string      // names of faults; empty: all that are possible on this machine
	Without  []string      // names of faults to leave out
	Round    time.Duration // about how long faults are injected between two checks
	Only     int           // run only the round with this number, counted from 1; 0: all rounds

	Rate        float64 // transactions per second
	External    float64 // transactions of external kinds per second, in addition to Rate
	Concurrency int
	Messages    int    // for crowded-crash: messages in one queue before the load begins
	Rows        int    // for crowded-crash: rows in the table of transactions before the load begins
	Race        bool   // build the service with the race detector
	Binary      string // the service, built with the tag failpoints; empty: the run builds it

	Dir string // directory for the servers' data, logs and reports; it is kept if the run finds violations
	Log *slog.Logger
}

// sideRate returns the number of messages per second of each smaller load:
// the sessions that publish, the shop, and the requests behind the proxy.
func (o *Options) sideRate() float64 {
	const (
		share     = 8
		minRate   = 5
		unlimited = 100
	)

	if o.Rate == 0 {
		return unlimited
	}
	return max(o.Rate/share, minRate)
}

// Fault describes a fault that the suite can inject. Root faults need root and
// Linux. Heavy ones need an idle machine or an uncommon program.
type Fault struct {
	Name, About string
	Root, Heavy bool
}

// Faults returns all faults.
func Faults() []Fault {
	list := make([]Fault, len(faults))
	for i, f := range faults {
		list[i] = Fault{f.name, f.about, f.root, f.heavy}
	}
	return list
}

func (o *Options) validate() error {
	for _, name := range slices.Concat(o.Faults, o.Without) {
		if _, ok := faultNamed(name); !ok {
			return fmt.Errorf("no fault has the name %q", name)
		}
	}
	if o.PerFault < 1 || o.Round <= 0 || o.Only < 0 {
		return fmt.Errorf("%d of each fault in rounds of %s, round %d: these must be positive",
			o.PerFault, o.Round, o.Only)
	}

	if len(o.Faults) == 0 {
		for _, f := range faults {
			o.Faults = append(o.Faults, f.name)
		}
	}

	o.remove(o.Without)
	if len(o.Faults) == 0 {
		return errors.New("all chosen faults are left out")
	}
	return nil
}

func (o *Options) remove(names []string) {
	o.Faults = slices.DeleteFunc(slices.Clone(o.Faults), func(name string) bool { return slices.Contains(names, name) })
}

// needs reports whether the run has any of these faults.
func (o *Options) needs(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(o.Faults, name) })
}

// leaveOut removes faults that are not possible on this machine, and returns
// the reasons.
func (o *Options) leaveOut(ctx context.Context) (reasons []string) {
	drop := func(why string, names ...string) {
		if o.needs(names...) {
			o.remove(names)
			reasons = append(reasons, fmt.Sprintf("%v: %s", names, why))
		}
	}

	if os.Geteuid() != 0 {
		drop("needs root", "packets-broker", "packets-database", "index-behind", "disk-full")
	} else if err := removeStaleRules(ctx); err != nil {
		drop(err.Error(), "packets-broker", "packets-database")
	}
	if _, err := findFakeTime(); err != nil {
		drop(err.Error(), "clock-skew", "database-clock")
	}
	return reasons
}

var errInterrupted = errors.New("the run was interrupted, so its result is incomplete")

// Run makes a plan, injects the faults, and checks each round. Violations are
// in Result.Findings. An error means that the run itself has failed, or was interrupted.
func Run(ctx context.Context, o Options) (*Result, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}

	result := &Result{Seed: o.Seed, Began: time.Now().UTC(), Dir: o.Dir, LeftOut: o.leaveOut(ctx)}
	for _, reason := range result.LeftOut {
		o.Log.WarnContext(ctx, "skipping faults that this machine does not support", "faults", reason)
	}

	w, err := newWorld(ctx, o)
	if err != nil {
		return nil, err
	}
	defer w.close()
	if o.needs("packets-broker", "packets-database") {
		defer dropOwnTables(context.WithoutCancel(ctx))
	}

	result.initRows(o.Faults)
	stopSampling := w.sampleProxied(ctx)
	stopApplying := w.startApplying(ctx)
	rounds := plan(o.Seed, o.Faults, o.PerFault, o.Round)
	for i, round := range rounds {
		if o.Only > 0 && o.Only != i+1 {
			continue
		}
		o.Log.InfoContext(ctx, "round", "number", i+1, "of", len(rounds), "faults", len(round))
		err = w.round(ctx, o, i+1, round, result)
		if err != nil || ctx.Err() != nil || len(result.Findings) > 0 {
			break
		}
	}

	stopApplying()
	measured := inFlight{
		proxied:  stopSampling(),
		stranded: int(w.stranded.Load()),
		cuts:     w.cuts.all(),
		sideRate: o.sideRate(),
	}

	if err == nil {
		err = w.sweep(context.WithoutCancel(ctx), result)
	}
	if err == nil {
		measured.sentAt, err = w.readSendTimes(context.WithoutCancel(ctx), proxiedTopic)
	}
	if err == nil {
		measured.halvesSentAt, err = w.readSendTimes(context.WithoutCancel(ctx), halvesTopic)
	}

	if ctx.Err() != nil {
		err = errors.Join(errInterrupted, err)
	}

	result.Ceilings = newCeilings(result.Happened, measured)
	if err == nil {
		result.judgeTable()
		result.judgeExceptions()
		result.judgeSameIDs()
		result.judgeRepeats()
	}

	result.Took = time.Since(result.Began)
	return result, err
}

// round starts the load, injects the faults, lets the load continue for a
// moment, and then checks.
func (w *world) round(ctx context.Context, o Options, number int, round []plannedEvent, result *Result) error {
	trial, err := newTrial(ctx, w, o, number)
	if err != nil {
		return fmt.Errorf("round %d: %w", number, err)
	}

	loading, stop := context.WithCancel(ctx)
	defer stop()
	loaded := make(chan error, 1)
	go func() { loaded <- trial.load(loading) }()

	_ = retry(ctx, settleTimeout, trial.checkWarm) // without enough transactions, the load itself reports an error
	w.cuts.protectAll()
	failed := w.inject(ctx, number, round, trial, result)

	pause.For(ctx, calmPeriod)
	stop()
	err = errors.Join(failed, <-loaded)
	if err != nil {
		return fmt.Errorf("round %d: %w", number, err)
	}

	w.participant.signal(syscall.SIGSTOP) // the check waits until nothing is pending, so the participant must stop
	v, err := trial.check(context.WithoutCancel(ctx))
	w.participant.signal(syscall.SIGCONT)
	if err != nil {
		return fmt.Errorf("round %d: %w", number, err)
	}

	broken, err := w.brokenInvariants(context.WithoutCancel(ctx))
	if err != nil {
		return fmt.Errorf("round %d: %w", number, err)
	}

	v.findings = append(v.findings, broken...)
	v.findings = append(v.findings, w.unexpectedExits()...)
	result.add(number, round, v)
	w.log.InfoContext(ctx, "round checked", "number", number, "counts", v.counts.String(), "findings", len(v.findings))
	return nil
}

// calmPeriod is how long the load continues after everything is repaired.
const calmPeriod = 2 * time.Second

// inject runs the round's events, up to three at once. If one fails, the round ends.
func (w *world) inject(ctx context.Context, number int, round []plannedEvent, t *trial, result *Result) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var mu sync.Mutex
	changed := sync.NewCond(&mu)
	s := newSchedule(round)
	var group sync.WaitGroup

	lane := func() {
		mu.Lock()
		defer mu.Unlock()
		for len(s.left) > 0 && ctx.Err() == nil {
			e, ok := s.take()
			if !ok {
				changed.Wait()
				continue
			}

			mu.Unlock()
			if err := w.runEvent(ctx, number, e, t, result); err != nil {
				cancel(fmt.Errorf("%s (%s): %w", e.fault, e.detail, err))
			}

			mu.Lock()
			s.release(e)
			changed.Broadcast()
		}
	}

	for range lanes {
		group.Go(lane)
	}
	group.Wait()

	if err := context.Cause(ctx); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

const (
	// maxRepeats is how often an event is repeated while its fault lacks a proof,
	// or has an empty cell.
	maxRepeats = 3

	// firstLoneRepeat is the first repeat that runs alone, because the faults of
	// the other lanes can keep the load from it.
	firstLoneRepeat = 2
)

// awaitTurn waits until an injection may begin. A lone repeat waits until all
// other faults are healed, and each of its ways has a message under way.
func (w *world) awaitTurn(ctx context.Context, fault string, repeat int) (done func()) {
	if repeat < firstLoneRepeat {
		w.injecting.RLock()
		return w.injecting.RUnlock
	}

	w.injecting.Lock()
	w.watch(fault).await(ctx, settleTimeout)
	return w.injecting.Unlock
}

func (w *world) runEvent(ctx context.Context, number int, e plannedEvent, t *trial, result *Result) error {
	for repeat := 0; repeat <= maxRepeats && pause.For(ctx, e.delay); repeat++ {
		done := w.awaitTurn(ctx, e.fault, repeat)
		began := time.Now()
		posted := t.posted()
		watch := w.watch(e.fault)

		w.log.InfoContext(ctx, "fault", "round", number, "fault", e.fault, "detail", e.detail, "repeat", repeat)
		w.active.begin()
		proof, err := e.run(context.WithValue(ctx, watchKey{}, watch), w)
		w.active.end()
		done()
		if err != nil {
			return err
		}

		if f, _ := faultNamed(e.fault); !f.cuts {
			w.cuts.protectAll()
		}

		took := time.Since(began).Round(100 * time.Millisecond)
		w.log.InfoContext(ctx, "healed", "round", number, "fault", e.fault, "took", took.String(), "proof", proof)
		h := Happened{
			Round:  number,
			Fault:  e.fault,
			Detail: e.detail,
			Proof:  proof,
			Repeat: repeat > 0,
			Began:  began.UTC(),
			Took:   took,
			Posted: t.posted() - posted,
			Ways:   watch.cells(),
		}
		if result.addInjection(h) {
			break
		}
		w.watch(e.fault).await(ctx, settleTimeout) // another fault may still keep a load from running
	}
	return nil
}
