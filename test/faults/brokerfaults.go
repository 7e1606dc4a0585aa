package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

var brokerFaults = []fault{
	{name: "broker-kill", about: "SIGKILL of a broker under load, and its restart", draw: brokerKill},
	{
		name:  "broker-pause-5s",
		about: "SIGSTOP of a broker, 5 s, with END_TRANSACTIONs in its sockets",
		draw:  brokerPause(5 * time.Second),
	},
	{name: "broker-pause-30s", about: "the same, 30 s", draw: brokerPause(30 * time.Second)},
	{name: "nameserver-restart", about: "SIGKILL of the name server, and its restart", draw: nameserverRestart},
	{
		name:  "checkback-storm",
		about: "a broker that asks back about every half message after 1 s, each second",
		draw:  checkbackStorm,
	},
	{
		name:   "discard",
		about:  "a broker that asks once, after 1 s, while no answer comes through: it gives the half messages up",
		proves: true,
		draw:   discard,
	},
}

func brokerKill(r *rand.Rand) event {
	i := r.IntN(brokerCount)
	down := between(r, 0, 4*time.Second)

	return event{
		detail:   fmt.Sprintf("%s, down for %s", devstack.BrokerName(i), down),
		reserves: []string{partBroker(i)},
		length:   down + 5*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			w.stack.Broker(i).Kill()
			hold(ctx, down)
			return "", w.startBroker(i)
		},
	}
}

func brokerPause(stopped time.Duration) func(r *rand.Rand) event {
	return func(r *rand.Rand) event {
		i := r.IntN(brokerCount)

		return event{
			detail: devstack.BrokerName(i), reserves: []string{partBroker(i)}, length: stopped,
			run: func(ctx context.Context, w *world) (string, error) {
				rig.Freeze(w.stack.Broker(i), func() { hold(ctx, stopped) })
				return "", nil
			},
		}
	}
}

func nameserverRestart(r *rand.Rand) event {
	down := oneOf(r, 0, 0, 1, 5, 15)
	away := time.Duration(down) * time.Second

	return event{
		detail: fmt.Sprintf("down for %s", away), reserves: []string{partNameserver}, length: away + 3*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			w.stack.Namesrv().Kill()
			hold(ctx, away)
			return "", rig.Start(w.stack.Namesrv())
		},
	}
}

// withBrokerConfig restarts the broker with other settings, calls do, and then
// restarts the broker with its old settings.
func (w *world) withBrokerConfig(i int, config map[string]string, env []string, do func() error) error {
	broker := w.stack.Broker(i)
	broker.Kill()
	w.stack.ReconfigureBroker(i, config, env)
	err := rig.Start(broker)
	if err == nil {
		err = do()
	}

	broker.Kill()
	w.stack.ReconfigureBroker(i, nil, nil)
	return errors.Join(err, rig.Start(broker))
}

// fastCheckConfig returns the settings of a broker that checks back every second, at
// most maxChecks times.
func fastCheckConfig(maxChecks string) map[string]string {
	return map[string]string{
		"transactionTimeOut":       "1000",
		"transactionCheckInterval": "1000",
		"transactionCheckMax":      maxChecks,
	}
}

func checkbackStorm(r *rand.Rand) event {
	i := r.IntN(brokerCount)
	held := between(r, 8*time.Second, 15*time.Second)

	return event{
		detail:   fmt.Sprintf("%s, %s", devstack.BrokerName(i), held),
		reserves: []string{partBroker(i)},
		length:   held + 10*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			return "", w.withBrokerConfig(i, fastCheckConfig("1000"), nil, func() error {
				pause.For(ctx, held)
				return nil
			})
		},
	}
}

// givenUpTopic is the topic to which a broker moves half messages when it stops
// asking about them.
const givenUpTopic = "TRANS_CHECK_MAX_TIME_TOPIC"

// discard cuts all replicas off from a broker for long enough that the broker
// gives up its check-backs about their half messages.
func discard(r *rand.Rand) event {
	i := r.IntN(brokerCount)
	held := between(r, 6*time.Second, 9*time.Second)
	vanishes := r.IntN(2) == 0
	name := devstack.BrokerName(i)

	how := "connections are cut"
	if vanishes {
		how = "requests vanish"
	}
	holds := append(eachLink(name), partBroker(i))

	return event{
		detail: fmt.Sprintf("%s, %s for %s", name, how, held), reserves: holds, length: held + 12*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			before := int64(0)
			givenUp := int64(0)
			err := w.withBrokerConfig(i, fastCheckConfig("1"), nil, func() error {
				before = w.maxOffset(ctx, name, givenUpTopic)
				pause.For(ctx, 2*time.Second)

				links := w.links(name, allReplicas...)
				for _, link := range links {
					if vanishes {
						link.Set(rig.Vanish, rig.Pass)
					} else {
						link.Refuse()
					}
				}

				pause.For(ctx, held)
				givenUp = w.maxOffset(ctx, name, givenUpTopic) - before
				each(links, (*rig.Link).Heal)
				return nil
			})

			if givenUp <= 0 {
				return "", err
			}
			return fmt.Sprintf("%d half messages were given up", givenUp), err
		},
	}
}

// maxOffset returns the number of messages that the first queue of a topic ever
// had, or 0 if the broker does not answer.
func (w *world) maxOffset(ctx context.Context, broker, topic string) int64 {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()

	count := int64(0)
	_ = retry(ctx, 3*time.Second, func() (err error) {
		count, err = w.mq.Reader().MaxOffset(ctx, broker, topic, 0)
		return err
	})
	return count
}
