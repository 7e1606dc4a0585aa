package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// pairName is a broker with a master, an asynchronous slave and a controller. It
// runs only if the plan has the fault slave-takes-over.
var pairName = devstack.BrokerName(brokerCount + 1)

func (w *world) startPair(ctx context.Context) (err error) {
	w.pair, err = rig.StartAsynchronous(ctx, w.stack, pairName)
	return err
}

// slaveTakesOver lets the slave fall behind, and then kills the master. Like a
// power cut, it needs the shop to stay up.
func slaveTakesOver(r *rand.Rand) event {
	t := takeover{lag: between(r, 6*time.Second, maxCut), dead: r.IntN(3) == 0}

	e := event{
		detail:   fmt.Sprintf("the slave is %s behind", t.lag),
		length:   t.lag + 25*time.Second,
		reserves: []string{partGates, partDatabase, partNameserver, partBeside, partBesideLink(linkDatabase)},
		run:      t.run,
	}
	if t.dead {
		e.detail += ", with all replicas dead"
		e.reserves = append(e.reserves, eachReplica(partReplica)...)
	}

	return e
}

// takeover has the parameters of one injection.
type takeover struct {
	lag  time.Duration
	dead bool // no replica runs while the slave takes over
}

func (t takeover) run(ctx context.Context, w *world) (string, error) {
	detached := context.WithoutCancel(ctx)

	// As in aim, the slave falls behind anyway after settleTimeout.
	began := time.Now()
	_ = retry(ctx, settleTimeout, func() error { return w.checkNoticeable(ctx, pairName, began) })

	var master int
	err := retry(detached, rig.RestartTimeout, func() (err error) {
		master, err = w.pair.Leader(detached)
		if err != nil {
			return err
		}
		return w.pair.StopCopying(detached, master)
	})
	if err != nil {
		return "", err
	}

	// The group stops early enough for the slave to learn its offsets.
	hold(ctx, t.lag-2*time.Second)
	if err := w.consumers.Stop(groupDown); err != nil {
		return "", err
	}
	hold(ctx, 2*time.Second)

	lost, err := t.failOver(detached, w, master)
	if err != nil {
		return "", err
	}

	back := w.awaitRepaired(ctx, pairName, lost, 0)
	err = errors.Join(w.drainShop(ctx), w.startConsumer(groupDown), w.pair.Rejoin(detached, master))
	if err != nil || !back || len(lost) == 0 {
		return "", err
	}

	return fmt.Sprintf("the slave lacked %d visible messages, and all came back", len(lost)), nil
}

// failOver kills the master, and waits for the election. It returns the lost
// messages that the service has to send again.
func (t takeover) failOver(ctx context.Context, w *world, master int) ([]remoting.Message, error) {
	if t.dead {
		each(w.replicas, (*replica).kill)
	}

	records, err := w.pair.KillMaster(master)
	if err != nil {
		return nil, err
	}
	lost, _ := remoting.DecodeMessages(records) // the kill may have torn the last record
	w.cuts.add(pairName, lost)

	err = retry(ctx, rig.RestartTimeout, func() error {
		next, err := w.pair.Leader(ctx)
		if err == nil && next == master {
			return errors.New("the slave has not taken over")
		}
		return err
	})
	if t.dead {
		err = errors.Join(err, startAll(ctx, w.replicas))
	}

	return append(repairable(lost), resentByProxy(lost)...), err
}
