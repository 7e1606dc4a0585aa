package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	deploymentFault = "deployment"

	// deploymentDelay is the time from the end of the repair to the first new consumer.
	deploymentDelay = time.Minute
	deploymentSteps = 4
	// deploymentStep exceeds the 10 s that a consumer can pause after a reset.
	deploymentStep = 12 * time.Second
	// handoverSpan covers the repeats of any deployment. RocketMQ's consumers
	// store their offsets every 5 s, and a queue's next owner begins there.
	handoverSpan = 10 * time.Second
)

// Deployment counts the repeats during a deployment that follows a repair.
type Deployment struct {
	Replayed   int `json:"replayed"`    // of messages from before the deployment; a violation
	HandedOver int `json:"handed_over"` // of newer messages, whose queues changed their owner
}

// deployment cuts a log, and later replaces the consumers of a running group. No
// other fault may break a broker meanwhile, because that would cause repeats.
func deployment(r *rand.Rand) event {
	e := outage{sequel: noSequel, broker: r.IntN(brokerCount)}.draw(r)
	e.length += deploymentDelay + deploymentSteps*deploymentStep
	e.reserves = append(e.reserves, partNameserver, partGroup)
	for i := range brokerCount {
		e.reserves = append(e.reserves, partBroker(i))
	}

	cut := e.run
	e.run = func(ctx context.Context, w *world) (string, error) {
		proof, err := cut(ctx, w)
		if err != nil || proof == "" {
			return "", err
		}

		if err := w.awaitRepairsEnded(ctx); err != nil {
			return "", err
		}
		d, err := w.deploy(ctx)
		w.deployments = append(w.deployments, d)

		return fmt.Sprintf("%s; the deployment replayed %d messages", proof, d.Replayed), err
	}

	return e
}

func (w *world) awaitRepairsEnded(ctx context.Context) error {
	return w.active.awaitRecovery(ctx, repairTimeout, func() error {
		var comparing bool
		err := w.db.QueryRow(ctx, `SELECT bool_or(comparing) FROM txsvc.brokers`).Scan(&comparing)
		if err == nil && comparing {
			return errors.New("a repair has not ended")
		}
		return err
	})
}

// deploy waits for deploymentDelay, and replaces one consumer after the other.
func (w *world) deploy(ctx context.Context) (d Deployment, err error) {
	pause.For(ctx, deploymentDelay-handoverSpan)
	old := len(w.consumers.Messages(groupDeployed))
	pause.For(ctx, handoverSpan)
	began := len(w.consumers.Messages(groupDeployed))

	for range deploymentSteps {
		if err := w.consumers.Start(w.describeGroup(groupDeployed)); err != nil {
			return d, err
		}
		if err := w.consumers.StopOldest(groupDeployed); err != nil {
			return d, err
		}
		pause.For(ctx, deploymentStep)
	}

	firstAt := make(map[string]int)
	for i, m := range w.consumers.Messages(groupDeployed) {
		first, isRepeat := firstAt[m.MessageID]
		switch {
		case !isRepeat:
			firstAt[m.MessageID] = i
		case i < began:
		case first < old:
			d.Replayed++
		default:
			d.HandedOver++
		}
	}

	return d, nil
}
