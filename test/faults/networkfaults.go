package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// networkFaults break the network to one server: for one replica or, in a third
// of the cases, for all. They always break it for the processes beside the
// replicas.
var networkFaults = func() []fault {
	var list []fault
	for _, to := range []string{"broker", "database"} {
		for _, b := range breakages {
			list = append(list, fault{
				name: b.name + "-" + to, about: fmt.Sprintf("network to %s: %s", to, b.about),
				draw: func(r *rand.Rand) event { return breakLink(r, to, b) },
			})
		}
	}

	return append(list, fault{
		name: "network-nameserver", about: "network to the name server: any of these",
		draw: func(r *rand.Rand) event { return breakLink(r, "name server", oneOf(r, breakages...)) },
	})
}()

// breakage is one way to break a network.
type breakage struct {
	name, about string
	low, high   time.Duration
	do          func(*rig.Link)
}

var breakages = []breakage{
	{"cut", "connections are reset, new ones too", 0, 6 * time.Second, (*rig.Link).Refuse},
	{"slow", "all arrives 2 s later", 3 * time.Second, 8 * time.Second, func(l *rig.Link) { l.Set(rig.Slow, rig.Slow) }},
	{
		"half-open", "nothing arrives, either way", 2 * time.Second, 12 * time.Second,
		func(l *rig.Link) { l.Set(rig.Vanish, rig.Vanish) },
	},
	{
		"replies-lost", "requests arrive, replies do not", time.Second, 8 * time.Second,
		func(l *rig.Link) { l.Set(rig.Pass, rig.Vanish) },
	},
	{"requests-lost", "requests do not arrive", time.Second, 8 * time.Second, func(l *rig.Link) { l.Set(rig.Vanish, rig.Pass) }},
}

func drawReplicas(r *rand.Rand) (list []int, name string) {
	if r.IntN(3) > 0 {
		i := r.IntN(replicaCount)
		return []int{i}, fmt.Sprintf("replica-%d", i)
	}
	return allReplicas, "all replicas"
}

// drawLink returns the name of a link. If there are several servers of this
// sort, it chooses one at random.
func drawLink(r *rand.Rand, to string) string {
	switch to {
	case "broker":
		return devstack.BrokerName(r.IntN(brokerCount))
	case "database":
		return linkDatabase
	default:
		return linkNameserver
	}
}

func breakLink(r *rand.Rand, to string, b breakage) event {
	replicas, name := drawReplicas(r)
	server := drawLink(r, to)
	held := between(r, b.low, b.high)

	return event{
		detail:   fmt.Sprintf("%s to %s, %s, %s", name, server, b.name, held),
		reserves: linkParts(server, replicas...),
		length:   held,
		run: func(ctx context.Context, w *world) (string, error) {
			links := w.links(server, replicas...)
			if server == linkNameserver { // both links lead to the same name server
				links = append(links, w.links(linkSecondNameserver, replicas...)...)
			}

			each(links, b.do)
			hold(ctx, held)
			each(links, (*rig.Link).Heal)
			return "", nil
		},
	}
}

// allReplicas are the numbers of all replicas.
var allReplicas = []int{0, 1, 2}

// links returns the links to a server: those of the given replicas, and those
// of the processes beside the replicas.
func (w *world) links(to string, replicas ...int) (links []*rig.Link) {
	processes := w.sideProcesses()
	for _, i := range replicas {
		processes = append(processes, w.replicas[i])
	}

	for _, r := range processes {
		if l := r.links[to]; l != nil {
			links = append(links, l)
		}
	}
	return links
}

// linkParts names the links that [world.links] returns, for event.reserves.
func linkParts(to string, replicas ...int) []string {
	parts := []string{partBesideLink(to)}
	for _, i := range replicas {
		parts = append(parts, partLink(i, to))
	}
	return parts
}
