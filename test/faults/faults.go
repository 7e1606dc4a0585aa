package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// fault is one way to break the system, such as killing a broker. Its draw
// function picks random parameters for one injection.
type fault struct {
	name   string
	about  string
	root   bool // needs root and Linux
	heavy  bool // needs an idle machine or an uncommon program; TestShort leaves it out
	proves bool // its events return a proof if they see the fault strike
	cuts   bool // it cuts the log of a broker
	draw   func(r *rand.Rand) event
}

// event is one injection of a fault, with its parameters.
type event struct {
	fault    string
	detail   string        // the parameters as text, for logs and reports
	reserves []string      // the servers, replicas and links that no other event may touch meanwhile
	length   time.Duration // the expected duration, for the plan
	// run injects the fault, waits, and repairs what it has broken, even if ctx
	// ends. proof describes an observed effect, such as "3 sessions ended", or
	// is empty if none was observed.
	run func(ctx context.Context, w *world) (proof string, err error)
}

// faults lists all faults. Each must take its random numbers from the generator
// passed to draw, so that a seed repeats a plan.
var faults = slices.Concat(replicaFaults, brokerFaults, cutFaults, proxiedFaults, routeFaults, halfFaults,
	databaseFaults, slowFaults, standbyFaults, networkFaults, groupFaults, participantFaults, clockFaults,
	crowdedFaults, publishFaults, rootFaults)

func faultNamed(name string) (fault, bool) {
	i := slices.IndexFunc(faults, func(f fault) bool { return f.name == name })
	if i < 0 {
		return fault{}, false
	}
	return faults[i], true
}

// between returns a random duration in whole tenths of a second.
func between(r *rand.Rand, low, high time.Duration) time.Duration {
	const step = 100 * time.Millisecond
	return low + step*time.Duration(r.Int64N(int64((high-low)/step)+1))
}

func oneOf[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

// These functions name the replicas, brokers and links for event.reserves.
func partReplica(i int) string         { return fmt.Sprintf("replica-%d", i) }
func partBroker(i int) string          { return fmt.Sprintf("broker-%d", i) }
func partLink(i int, to string) string { return fmt.Sprintf("replica-%d to %s", i, to) }

func eachReplica(part func(i int) string) []string {
	var parts []string
	for i := range replicaCount {
		parts = append(parts, part(i))
	}
	return parts
}

// partBesideLink names the links of the shop and of the replica behind the
// proxy. That replica has one link for all brokers.
func partBesideLink(to string) string {
	if to != linkDatabase && to != linkNameserver {
		to = "brokers"
	}
	return partBeside + " to " + to
}

// eachLink names the links of all processes to one server.
func eachLink(to string) []string { return linkParts(to, allReplicas...) }

func each[T any](list []T, do func(T)) {
	for _, element := range list {
		do(element)
	}
}

const (
	partNameserver = "name server"
	partDatabase   = "database"
	partGates      = "gates"
	partBeside     = "shop and proxied replica"
)
