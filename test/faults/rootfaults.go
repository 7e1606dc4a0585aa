package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// rootFaults need root, and tools that not every machine has.
var rootFaults = []fault{
	{
		name:  "packets-broker",
		about: "packets to or from a broker are dropped by the kernel: connections are half-open",
		root:  true,
		draw:  losePacketsTo("broker"),
	},
	{name: "packets-database", about: "the same with the database", root: true, draw: losePacketsTo("database")},
	{name: "clock-skew", about: "a broker whose clock is up to 5 min wrong", root: true, draw: clockSkew},
	{
		name:   "index-behind",
		about:  "a broker that stores and does not index: what it has made visible nobody finds yet, 1 to 20 s",
		proves: true,
		root:   true,
		draw:   indexBehind,
	},
	{
		name:   "disk-full",
		about:  "a broker whose disk is so full that it refuses messages",
		proves: true,
		root:   true,
		draw:   diskFull,
	},
}

func losePacketsTo(to string) func(r *rand.Rand) event {
	return func(r *rand.Rand) event {
		i := r.IntN(replicaCount)
		link := drawLink(r, to)
		held := between(r, time.Second, 12*time.Second)
		which := r.IntN(3)
		requests := which != 1
		replies := which != 0

		return event{
			detail: fmt.Sprintf("replica-%d to %s, %s, %s",
				i, link, []string{"requests", "replies", "both"}[which], held),
			reserves: linkParts(link, i), length: held,
			run: func(ctx context.Context, w *world) (_ string, failed error) {
				for _, l := range w.links(link, i) {
					_, port, _ := net.SplitHostPort(l.Addr()) // a listener's address has a port
					table := tableName() + "_" + port
					if err := dropPackets(ctx, table, port, requests, replies); err != nil {
						return "", err
					}
					defer func() { failed = errors.Join(failed, restorePackets(ctx, table)) }()
				}

				hold(ctx, held)
				return "", nil
			},
		}
	}
}

// findFakeTime returns the path of libfaketime, which gives a process another clock.
func findFakeTime() (string, error) {
	for _, pattern := range []string{
		"/usr/lib/*/faketime/libfaketimeMT.so.1", "/usr/lib64/faketime/libfaketimeMT.so.1",
		"/usr/lib/faketime/libfaketimeMT.so.1",
	} {
		if found, _ := filepath.Glob(pattern); len(found) > 0 { // the patterns are valid
			return found[0], nil
		}
	}
	return "", errors.New("libfaketime is not installed")
}

// maxBrokerSkew is the largest error that clockSkew gives a broker's clock.
const maxBrokerSkew = 5 * time.Minute

// clockSkew restarts a broker with a wrong clock. Only its monotonic clock is right.
func clockSkew(r *rand.Rand) event {
	i := r.IntN(brokerCount)
	offset := oneOf(r, -maxBrokerSkew, -30*time.Second, 30*time.Second, maxBrokerSkew)
	skew := fmt.Sprintf("%+.0fs", offset.Seconds())
	held := between(r, 8*time.Second, 15*time.Second)

	return event{
		detail:   fmt.Sprintf("%s by %s for %s", devstack.BrokerName(i), skew, held),
		reserves: []string{partBroker(i)},
		length:   held + 10*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			library, err := findFakeTime()
			if err != nil {
				return "", err
			}

			// Without the last variable, waits on the monotonic clock would end
			// at once, and all threads of the JVM would spin.
			env := []string{
				"LD_PRELOAD=" + library, "FAKETIME=" + skew, "FAKETIME_DONT_FAKE_MONOTONIC=1",
				"DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0",
			}
			defer func() {
				if caughtUp := time.Now().Add(offset); caughtUp.After(w.clocksCaughtUp[i]) {
					w.clocksCaughtUp[i] = caughtUp
				}
			}()

			return "", w.withBrokerConfig(i, nil, env, func() error {
				pause.For(ctx, held)
				return nil
			})
		},
	}
}

func indexBehind(r *rand.Rand) event {
	i := r.IntN(brokerCount)
	held := between(r, time.Second, 20*time.Second)

	return event{
		detail: fmt.Sprintf("%s for %s", devstack.BrokerName(i), held), reserves: []string{partBroker(i)}, length: held,
		run: func(ctx context.Context, w *world) (string, error) {
			resume, err := rig.PauseThread(w.stack.Broker(i), rig.IndexThread)
			if err != nil {
				return "", err
			}
			defer resume()
			hold(ctx, held)
			return "its thread stood", nil
		},
	}
}

// smallBroker is the broker whose store is on the small disk.
const smallBroker = 1

const (
	// refusalPercent is how full a disk is when a broker begins to refuse messages,
	// in per cent.
	refusalPercent = 90
	// refusalTimeout is how long the broker may take to notice. It checks its
	// disk every 10 s, and for the first time a minute after its start.
	refusalTimeout = 80 * time.Second
	// minFreeBytes is how much of the disk always stays free, in bytes.
	minFreeBytes = 48 << 20
)

func diskFull(r *rand.Rand) event {
	held := between(r, 8*time.Second, 12*time.Second)

	return event{
		detail:   fmt.Sprintf("%s, refusing for %s", devstack.BrokerName(smallBroker), held),
		reserves: []string{partBroker(smallBroker)},
		length:   held + 15*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			// Fill the disk to 3 per cent above the broker's limit. The rest is
			// room for messages until the broker checks its disk.
			if err := w.disk.leaveFree(ctx, 100-refusalPercent-3); err != nil {
				return "", err
			}

			refused := false
			for until := time.Now().Add(refusalTimeout); !refused && time.Now().Before(until) && ctx.Err() == nil; {
				pause.For(ctx, 500*time.Millisecond)
				if _, free, err := w.disk.usage(); err != nil || free < minFreeBytes {
					break // a broker that cannot write at all would lose messages that it has confirmed
				}
				refused = w.refusesMessages(ctx, smallBroker)
			}
			if refused {
				pause.For(ctx, held)
			}

			if err := w.disk.resize(ctx, diskSize); err != nil || !refused {
				return "", err
			}
			return "it refused messages", nil
		},
	}
}

// refusesMessages sends a message of its own, and reports whether the broker
// refuses it because of its disk.
func (w *world) refusesMessages(ctx context.Context, i int) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	_, err := w.mq.Sender().Send(ctx, devstack.BrokerName(i), &remoting.SendRequest{
		Topic: scratchTopic,
		Body:  []byte("is there room?"),
	})
	return err != nil && strings.Contains(err.Error(), "disk")
}
