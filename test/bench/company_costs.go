package main

import (
	"context"
	"fmt"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// maxReadyMillis limits the CPU time for /readyz in the large installation.
const maxReadyMillis = 20

// restTime is how long after its last request an installation counts as resting, and
// how long it is measured then.
const restTime = 30 * time.Second

func (in *installation) readWork(ctx context.Context) (work, error) {
	return in.company.readWork(ctx, in.name, &in.company.network, in.running())
}

// watchWork returns the work per second during the given time.
func (in *installation) watchWork(ctx context.Context, length time.Duration) (work, error) {
	before, err := in.readWork(ctx)
	if err != nil {
		return work{}, err
	}

	began := time.Now()
	pause.For(ctx, length)
	after, err := in.readWork(ctx)

	return after.minus(before, time.Since(began).Seconds()), err
}

// costs are the measurements of one installation.
type costs struct {
	rest        work    // per second
	connections float64 // of a replica at rest
	readyMillis float64 // CPU time for one call of /readyz
	messages    []messageCost
}

// messageCost is the cost of a message, beyond the work at rest.
type messageCost struct {
	work
	traffic traffic
	median  float64 // ms until it is visible
}

func (in *installation) measureCosts(ctx context.Context) (c costs, err error) {
	if err := in.measureRest(ctx, &c); err != nil {
		return c, fmt.Errorf("at rest: %w", err)
	}
	logf("%s at rest, per second: %.1f", in.name, c.rest)

	for _, w := range in.company.ways {
		for _, isSpread := range []bool{false, true} {
			t := traffic{ways: []companyWay{w}, isSpread: isSpread}

			var busy work
			turn, err := in.takeTurn(ctx, t, func() (err error) {
				busy, err = in.watchWork(ctx, in.company.Duration)
				return err
			})
			if err != nil {
				return c, fmt.Errorf("%s: %w", t, err)
			}

			cost := messageCost{work: busy.minus(c.rest, in.company.rate), traffic: t, median: turn.visibleAfter(0.5, "")}
			cost.calls += max(cost.routeCalls, 0) // a busy machine refreshes routes less often
			c.messages = append(c.messages, cost)
			in.company.report.addTurn(in.name+", "+t.String(), &turn, true)
			logf("%s, %s: %.1f, visible after %.0f ms", in.name, t, cost.work, cost.median)
		}
	}

	return c, nil
}

// measureRest measures an installation whose traffic has ended.
func (in *installation) measureRest(ctx context.Context, c *costs) (err error) {
	if err := in.warmUp(ctx); err != nil {
		return err
	}

	pause.For(ctx, restTime)
	c.rest, err = in.watchWork(ctx, restTime)
	if err != nil {
		return err
	}

	err = in.company.db.QueryRow(ctx, `SELECT count(*)::float8 / $2 FROM pg_stat_activity
		WHERE datname = $1 AND application_name = 'txsvc'`, in.name, in.replicas).Scan(&c.connections)
	if err != nil {
		return err
	}

	c.readyMillis, err = in.measureReadiness(ctx, c.rest)
	return err
}

// measureReadiness returns the CPU time for one call of /readyz, in ms.
func (in *installation) measureReadiness(ctx context.Context, rest work) (float64, error) {
	const calls = 100

	before, err := in.readWork(ctx)
	if err != nil {
		return 0, err
	}

	began := time.Now()
	for range calls {
		if _, err := rig.Get(ctx, in.address(0), "/readyz"); err != nil {
			return 0, err
		}
	}
	after, err := in.readWork(ctx)

	return (after.cpu - before.cpu - rest.cpu*time.Since(began).Seconds()) / calls, err
}

// compareCosts measures the large installation, and reports it beside the small one.
func (in *installation) compareCosts(ctx context.Context, small costs) error {
	large, err := in.measureCosts(ctx)
	if err != nil {
		return err
	}

	r := &in.company.report
	r.addWithoutLimit("at rest: ms of CPU per second and replica",
		small.rest.cpu/float64(smallSize.replicas), large.rest.cpu/float64(in.replicas))
	r.addWithoutLimit("at rest: connections of a replica", small.connections, large.connections)
	r.addValue("/readyz: ms of CPU", maxReadyMillis, large.readyMillis)

	for i, l := range large.messages {
		s := small.messages[i]
		r.addRatio(l.traffic.String()+": statements", s.statements, l.statements)
		r.addRatio(l.traffic.String()+": buffers", s.buffers, l.buffers)
		r.addRatio(l.traffic.String()+": broker calls", s.calls, l.calls)
		r.addRatio(l.traffic.String()+": median ms until visible", s.median, l.median)
	}

	return nil
}

// judgeMemory reports the peak of the largest replica.
func (in *installation) judgeMemory() error {
	most := 0
	for _, p := range in.running() {
		peak, err := peakMemory(p.PID())
		if err != nil {
			return err
		}
		most = max(most, peak)
	}

	in.company.report.addValue("MiB of a replica", maxMemoryMiB, float64(most))
	return nil
}
