package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// coldBacklogs is the number of backlogs that do not count, because the JVMs
// still compile.
const coldBacklogs = 2

// relayRun is the measurement of one relay. Each relay has its own PostgreSQL
// and broker, so that Debezium does not read the log of the other, and both
// brokers are equally warm.
type relayRun struct {
	bench         *bench
	relay         *relay
	process       *process
	without, with []float64 // transactions per second, by round
	drains        []published
}

// measurePublish measures, for each relay, the cost of storing a message in a
// database transaction, and how fast stored messages are sent. The relays take
// turns, because the speed of a machine changes over time.
func measurePublish(ctx context.Context, o options) error {
	var runs []*relayRun
	defer func() {
		for _, r := range runs {
			r.close()
		}
	}()

	for _, relayOf := range []func(*bench) *relay{(*bench).publishRelay, (*bench).debeziumRelay} {
		b := &bench{options: o, brokerName: devstack.BrokerName(0)}
		r := &relayRun{bench: b, relay: relayOf(b)}
		if o.Only != "" && !slices.Contains(splitNames(o.Only), r.relay.name) {
			continue
		}

		runs = append(runs, r)
		if err := r.start(ctx); err != nil {
			return err
		}
	}

	if err := inTurns(ctx, runs, o.Rounds, (*relayRun).commit); err != nil {
		return err
	}
	if err := inTurns(ctx, runs, coldBacklogs+o.Rounds, (*relayRun).drain); err != nil {
		return err
	}

	fmt.Printf("%s\n\n", runs[0].bench.machine(ctx))
	if len(runs) == 2 {
		fmt.Printf("publish / debezium within each round: commits per second %s, backlog %s\n\n",
			ratioOf(runs[0].with, runs[1].with), ratioOf(runs[0].backlogRates(), runs[1].backlogRates()))
	}

	// Debezium reports first and then ends, because it polls each millisecond,
	// and latency is to be that of an idle machine.
	for i, r := range slices.Backward(runs) {
		if err := inTurns(ctx, runs[i:], 1, (*relayRun).report); err != nil {
			return err
		}
		r.close()
		runs = runs[:i]
	}

	return nil
}

func (r *relayRun) close() {
	if r.process != nil {
		r.process.stop()
	}
	r.bench.close()
}

func inTurns(ctx context.Context, runs []*relayRun, rounds int, turn func(*relayRun, context.Context) error) error {
	for _, r := range slices.Repeat(runs, rounds) {
		if err := r.relay.awaitAllSent(ctx); err != nil {
			return err
		}
		if err := turn(r, ctx); err != nil {
			return err
		}
	}

	return nil
}

func (r *relayRun) start(ctx context.Context) (err error) {
	if err := r.bench.preparePublish(ctx, r.relay.topic); err != nil {
		return err
	}

	if r.relay.build != nil {
		if err := r.relay.build(ctx); err != nil {
			return err
		}
	}

	r.process, err = r.bench.serve(ctx, r.relay.contender)
	if err != nil {
		return err
	}

	return r.relay.ready(ctx)
}

// commit measures sessions with and without messages. Each goes first in every
// other round.
func (r *relayRun) commit(ctx context.Context) error {
	round := len(r.with)
	for i := range 2 {
		message := ""
		rates := &r.without
		if (round+i)%2 == 0 {
			message = r.relay.message
			rates = &r.with
		}

		rate, err := r.bench.measureCommitRate(ctx, message)
		if err != nil {
			return err
		}
		logf("%s, round %d: %6.0f transactions per second, publishing: %t", r.relay.name, round+1, rate, message != "")
		*rates = append(*rates, rate)

		if err := r.relay.awaitAllSent(ctx); err != nil {
			return err
		}
	}

	return nil
}

// drain measures one backlog. One COMMIT releases it, so that the relay keeps running
// and stays warm.
func (r *relayRun) drain(ctx context.Context) error {
	b, n := r.bench, r.bench.Backlog
	before, err := b.visible(ctx, r.relay.topic)
	if err != nil {
		return err
	}
	if err := b.storeBacklog(ctx, r.relay.backlog, n, n); err != nil {
		return err
	}

	var d published
	if err := b.awaitBacklog(ctx, r.relay, r.process, before, n, &d); err != nil {
		return err
	}

	logf("%s: %d messages in %s, with %s of CPU time",
		r.relay.name, d.messages, d.took.Round(time.Millisecond),
		(d.service + d.postgres + d.broker).Round(time.Millisecond))
	r.drains = append(r.drains, d)
	return nil
}

// backlogRates returns the messages per second of each backlog that counts.
func (r *relayRun) backlogRates() (rates []float64) {
	for _, d := range r.drains[coldBacklogs:] {
		rates = append(rates, float64(d.messages)/d.took.Seconds())
	}
	return rates
}

// report measures single messages and the slowdown, and prints them with the
// backlog whose time is the median.
func (r *relayRun) report(ctx context.Context) (err error) {
	warm := slices.SortedFunc(slices.Values(r.drains[coldBacklogs:]), func(a, b published) int {
		return cmp.Compare(a.took, b.took)
	})
	result := warm[len(warm)/2]
	result.without = medianOf(r.without)
	result.with = medianOf(r.with)

	result.latency, err = r.bench.measureLatency(ctx, r.relay)
	if err != nil {
		return err
	}
	if r.relay.path != "" {
		result.slowdown, err = r.bench.measureSlowdown(ctx, r.relay, r.process)
		if err != nil {
			return err
		}
	}

	result.write(os.Stdout, r.relay)
	return nil
}
