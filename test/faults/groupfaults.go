package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// groupFaults break a third broker, which is replicated with DLedger,
// RocketMQ's Raft log. That broker is started only if the plan has one of these
// faults.
var groupFaults = []fault{
	{
		name:   "quorum-late",
		about:  "both followers of a replicated broker stand still, 3 to 8 s: what its leader stores is confirmed late",
		proves: true,
		heavy:  true,
		draw:   quorumLate,
	},
	{
		name:   "election",
		about:  "the leader of a replicated broker stands still until another one is elected",
		proves: true,
		heavy:  true,
		draw:   election,
	},
}

const partGroup = "replicated broker"

// groupName is the name of the replicated broker.
var groupName = devstack.BrokerName(brokerCount)

// startGroup starts the replicated broker.
func (w *world) startGroup(ctx context.Context) (err error) {
	w.group, err = rig.StartGroup(ctx, w.stack, groupName, nil)
	return err
}

// replicated returns the running brokers that have several processes, by name.
func (w *world) replicated() map[string]*rig.BrokerGroup {
	groups := map[string]*rig.BrokerGroup{groupName: w.group, pairName: w.pair}
	maps.DeleteFunc(groups, func(_ string, g *rig.BrokerGroup) bool { return g == nil })

	return groups
}

// groupLinks returns the addresses of all processes of the replicated brokers,
// because any of them may become the leader.
func (w *world) groupLinks() map[string]string {
	links := make(map[string]string)
	for name, g := range w.replicated() {
		for i := range g.Members() {
			links[fmt.Sprintf("%s-%d", name, i)] = g.Addr(i)
		}
	}
	return links
}

// minFollowerPause is the shortest time for which the followers are paused.
const minFollowerPause = 3 * time.Second

func quorumLate(r *rand.Rand) event {
	held := between(r, minFollowerPause, 8*time.Second)

	return event{
		detail: held.String(), reserves: []string{partGroup}, length: held + 2*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			leader, err := w.leader(ctx)
			if err != nil {
				return "", err
			}

			followers := func(do func(*devstack.Process)) {
				for i := range w.group.Members() {
					if i != leader {
						do(w.group.Member(i))
					}
				}
			}

			followers((*devstack.Process).Pause)
			late := make(chan bool, 1)
			go func() { late <- w.isConfirmedLate(ctx) }()
			pause.For(ctx, held)
			followers((*devstack.Process).Resume)

			proof := ""
			if <-late {
				proof = "the leader could not have a message confirmed"
			}
			_, err = w.leader(context.WithoutCancel(ctx)) // the old leader may have stepped down
			return proof, err
		},
	}
}

// isConfirmedLate sends a test message while the followers are paused, and
// reports whether the leader fails to confirm it within minFollowerPause.
func (w *world) isConfirmedLate(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, minFollowerPause)
	defer cancel()

	_, err := w.mq.Sender().Send(ctx, groupName, &remoting.SendRequest{
		Topic: scratchTopic,
		Body:  []byte("is there a quorum?"),
	})
	return err != nil
}

// election pauses the replicated broker's leader until another one is elected.
// It does not kill the leader, because RocketMQ then loses messages from the
// queues of the restarted process; see docs/faults.md.
func election(r *rand.Rand) event {
	held := between(r, 0, 4*time.Second)

	return event{
		detail:   fmt.Sprintf("the leader wakes %s after it", held),
		reserves: []string{partGroup, partNameserver},
		length:   held + 15*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			before, err := w.leader(ctx)
			if err != nil {
				return "", err
			}

			old := w.group.Member(before)
			old.Pause()
			defer old.Resume()

			next := before
			err = retry(ctx, rig.RestartTimeout, func() (err error) {
				next, err = w.group.Leader(ctx)
				if err == nil && next == before {
					err = errors.New("nobody else was elected")
				}
				return err
			})

			pause.For(ctx, held)
			return fmt.Sprintf("%d leads after %d", next, before), err
		},
	}
}

// leader waits until the replicated broker has a leader.
func (w *world) leader(ctx context.Context) (leader int, err error) {
	err = retry(ctx, rig.RestartTimeout, func() error {
		leader, err = w.group.Leader(ctx)
		return err
	})
	return leader, err
}
