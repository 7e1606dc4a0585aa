package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

const (
	troubledBroker = companyBrokers - 1
	slowDistance   = 200 * time.Millisecond

	mostReplicas   = 20
	fewestReplicas = 2
)

// brokerTrouble lasts for at least -duration, and has ended when cause returns.
type brokerTrouble struct {
	name  string
	cause func(*company, context.Context) error
}

var noTrouble = brokerTrouble{"calm", (*company).keepCalm}

var restartTrouble = brokerTrouble{"restarting", (*company).restartBroker}

var brokerTroubles = []brokerTrouble{
	{"slow", (*company).slowBroker},
	{"frozen", (*company).freezeBroker},
	restartTrouble,
}

// troubleTurns returns the turns of one way. Each round begins with a calm turn. A
// restart's p99 differs most between rounds, so restarts may have further rounds.
func troubleTurns(rounds, restarts int) (turns []brokerTrouble) {
	for range rounds {
		turns = append(turns, noTrouble)
		turns = append(turns, brokerTroubles...)
	}
	for range restarts - rounds {
		turns = append(turns, noTrouble, restartTrouble)
	}

	return turns
}

func (c *company) slowBroker(ctx context.Context) error {
	link := c.network.brokers[troubledBroker]
	link.SetLatency(slowDistance, 0)
	defer link.SetLatency(companyDistance, 0)

	return c.keepCalm(ctx)
}

func (c *company) freezeBroker(ctx context.Context) error {
	rig.Freeze(c.stack.Broker(troubledBroker), func() { pause.For(ctx, c.Duration) })
	return ctx.Err()
}

func (c *company) restartBroker(ctx context.Context) error {
	broker := c.stack.Broker(troubledBroker)

	// On spare cores, the broker might get too little CPU time to stop before it is killed.
	if err := broker.Stop(ctx); err != nil {
		return err
	}

	return onSpareCores(ctx, broker, func() error {
		if err := rig.Start(broker); err != nil {
			return err
		}

		return c.keepCalm(ctx)
	})
}

// measureBrokers compares the p99 of the other brokers' messages with that in a calm
// time. All messages of a way go to one topic, because they meet in its batches.
func (in *installation) measureBrokers(ctx context.Context) error {
	if err := in.warmUp(ctx); err != nil {
		return err
	}

	for _, w := range in.company.ways {
		p99s, err := in.takeRounds(ctx, w)
		if err != nil {
			return err
		}

		in.company.report.addTails(w.name, p99s)
	}

	return nil
}

// takeRounds alternates between calm and troubled turns. It returns the other
// brokers' p99 of each round, in ms, by the name of the trouble.
func (in *installation) takeRounds(ctx context.Context, w companyWay) (map[string][]float64, error) {
	c := in.company
	t := traffic{ways: []companyWay{w}}
	troubled := devstack.BrokerName(troubledBroker)
	p99s := make(map[string][]float64)

	for _, trouble := range troubleTurns(c.Rounds, c.Restarts) {
		name := fmt.Sprintf("%s, one broker %s", w, trouble.name)
		turn, err := in.takeTurn(ctx, t, func() error { return trouble.cause(c, ctx) })
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		c.report.addTurn(name, &turn, false)

		p99 := turn.visibleAfter(0.99, troubled)
		p99s[trouble.name] = append(p99s[trouble.name], p99)
		logf("%s: p99 %.0f ms, median %.0f ms", name, p99, turn.visibleAfter(0.5, troubled))
	}

	return p99s, nil
}

// addTails compares the medians of the rounds. A single pause of the machine
// decides the p99 of a turn. Such a pause would fail a troubled turn, and in a
// calm turn it would excuse any delay.
func (r *companyReport) addTails(way string, p99s map[string][]float64) {
	calm := medianOf(p99s[noTrouble.name])
	for _, trouble := range brokerTroubles {
		name := fmt.Sprintf("%s, one broker %s: the others' p99 in ms, calm and troubled", way, trouble.name)
		r.addRatio(name, calm, medianOf(p99s[trouble.name]))
	}
}

// keepCalm waits for -duration.
func (c *company) keepCalm(ctx context.Context) error {
	pause.For(ctx, c.Duration)
	return ctx.Err()
}

// measureScaling changes the number of replicas while all ways send.
func (in *installation) measureScaling(ctx context.Context) error {
	c := in.company
	stopEach(in.takeReplicas(fewestReplicas))

	steps := []func() error{
		func() error { return in.addReplicas(ctx, mostReplicas-fewestReplicas) },
		func() error {
			stopEach(in.takeReplicas(fewestReplicas))
			return nil
		},
		func() error {
			stopEach(in.takeReplicas(0))
			return in.addReplicas(ctx, fewestReplicas)
		},
	}

	// A way has few keys in one topic, so that their order is at stake.
	turn, err := in.takeTurn(ctx, traffic{ways: c.ways, keys: 16}, func() error {
		for _, step := range steps {
			if err := errors.Join(step(), c.keepCalm(ctx)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	c.report.addValue("scaling: messages that are lost, doubled or out of order", 0, float64(turn.defects.count()))
	logf("scaling: %d messages, %+v; refused: %s", len(turn.messages), turn.defects, turn.refused)

	return nil
}
