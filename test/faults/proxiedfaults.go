package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// proxiedFaults strike the RocketMQ proxy, or last until it has noticed them,
// because its route of a topic changes then.
var proxiedFaults = []fault{
	{
		name:   "slave-comes-and-goes",
		about:  "a slave joins a broker until the proxy lists it, and is killed",
		proves: true,
		draw:   slaveComesAndGoes,
	},
	{
		name:   "broker-restart",
		about:  "SIGTERM of a broker, and its restart after the proxy has dropped it from its route",
		proves: true,
		draw:   brokerRestart,
	},
	{name: "proxy-kill", about: "SIGKILL of the RocketMQ proxy, and its restart", draw: proxyKill},
	{
		name:   "lost-commits",
		about:  "the proxy confirms each EndTransaction, and the broker executes none",
		proves: true,
		draw:   lostCommits,
	},
}

const (
	partSlave = "slave"
	partProxy = "proxy"
	// slaveBroker is the broker that gets a slave. It is the first one, so the
	// slave's queues would move those of the other broker.
	slaveBroker = 0
	// noticeTimeout is how long the proxy may take to change its route. It asks
	// the name server every 20 s.
	noticeTimeout = time.Minute
)

// awaitProxyRoute waits until the proxy's route has the i-th broker's master and
// slave as wanted, and reports whether that happened.
func (w *world) awaitProxyRoute(ctx context.Context, i int, wanted func(master, slave bool) bool) bool {
	return retry(ctx, noticeTimeout, func() error {
		master, slave, err := w.proxy.ListsBroker(ctx, proxiedTopic, i)
		if err == nil && !wanted(master, slave) {
			err = errors.New("the proxy has not noticed the change")
		}
		return err
	}) == nil
}

func slaveComesAndGoes(r *rand.Rand) event {
	held := between(r, 4*time.Second, 12*time.Second)

	return event{
		detail:   fmt.Sprintf("%s, listed for %s", devstack.BrokerName(slaveBroker), held),
		reserves: []string{partSlave},
		length:   held + 40*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			if err := rig.Start(w.slave); err != nil {
				return "", err
			}

			came := w.awaitProxyRoute(ctx, slaveBroker, func(_, slave bool) bool { return slave })
			hold(ctx, held)

			w.slave.Kill()
			gone := w.awaitProxyRoute(ctx, slaveBroker, func(_, slave bool) bool { return !slave })
			if !came || !gone {
				return "", nil
			}
			return "the proxy listed the slave, and dropped it", nil
		},
	}
}

func brokerRestart(r *rand.Rand) event {
	i := r.IntN(brokerCount)
	held := between(r, 2*time.Second, 6*time.Second)

	return event{
		detail:   fmt.Sprintf("%s, unlisted for %s", devstack.BrokerName(i), held),
		reserves: []string{partBroker(i)},
		length:   held + 25*time.Second,
		run: func(ctx context.Context, w *world) (proof string, err error) {
			if err := w.stack.Broker(i).Stop(context.WithoutCancel(ctx)); err != nil {
				w.log.WarnContext(ctx, "failed to stop a broker gracefully", "error", err)
			}

			if w.awaitProxyRoute(ctx, i, func(master, _ bool) bool { return !master }) {
				proof = "the proxy dropped it"
			}
			hold(ctx, held)
			return proof, w.startBroker(i)
		},
	}
}
