package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// cutFaults make a broker lose the end of its commit log.
var cutFaults = []fault{
	{
		name: "power-cut",
		about: "a broker loses up to ten seconds of its log: " +
			"once, twice in a row, during a repair, or with all replicas dead",
		proves: true,
		cuts:   true,
		draw:   powerCut,
	},
	{
		name: "master-moves",
		about: "the same, and another master continues the log, at another address; " +
			"then the first one takes over in the same way",
		proves: true,
		cuts:   true,
		heavy:  true,
		draw:   masterMoves,
	},
	{
		name:   "slave-takes-over",
		about:  "a real slave falls up to ten seconds behind, its master is killed, and a controller elects the slave",
		proves: true,
		cuts:   true,
		heavy:  true,
		draw:   slaveTakesOver,
	},
	{
		name:   deploymentFault,
		about:  "a power cut, and a minute after its repair, new consumers replace those of a running group",
		proves: true,
		cuts:   true,
		heavy:  true,
		draw:   deployment,
	},
}

const (
	// standInBroker is the broker that has a stand-in, and linkStandIn the link to
	// the stand-in.
	standInBroker = 0
	linkStandIn   = "stand-in"
	// maxCut is how long a broker may keep a message only in memory, with
	// RocketMQ's default settings.
	maxCut = 10 * time.Second
	// minCut is the least that a first cut loses. The gates are closed for
	// that long.
	minCut = 2 * time.Second
)

// sequel says whether a second cut follows the first one, and when.
type sequel string

const (
	noSequel       sequel = "once"
	afterRepair    sequel = "again after the repair"
	whileComparing sequel = "again while the service compares"
	whileSending   sequel = "again when the first message is back"
)

// outage has the parameters of one injection.
type outage struct {
	broker  int
	standIn bool // the masters change with each cut
	dead    bool // no replica runs from the first cut until the broker is back
	sequel  sequel
	spans   [2]time.Duration // how much of the log each cut loses, unless the log is protected
	wait    time.Duration    // from the broker's start until the waiting transactions commit
	delay   time.Duration    // of whileComparing: from the beginning of the comparison until the second cut
}

func powerCut(r *rand.Rand) event {
	o := oneOf(r, outage{sequel: noSequel}, outage{sequel: noSequel, dead: true}, outage{sequel: afterRepair},
		outage{sequel: oneOf(r, whileComparing, whileSending)})
	o.broker = r.IntN(brokerCount)
	return o.draw(r)
}

// masterMoves always cuts twice, because other faults need the first master back.
func masterMoves(r *rand.Rand) event {
	o := oneOf(r, outage{sequel: afterRepair}, outage{sequel: afterRepair, dead: true},
		outage{sequel: oneOf(r, whileComparing, whileSending)})
	o.broker = standInBroker
	o.standIn = true
	return o.draw(r)
}

// draw completes the parameters. The shop is not killed during the event, and
// keeps its database. It has a message only in memory and in the half message,
// so nobody could deliver the message after both were lost.
func (o outage) draw(r *rand.Rand) event {
	o.spans = [2]time.Duration{between(r, minCut, maxCut), between(r, 100*time.Millisecond, maxCut)}
	o.wait = between(r, 0, 3*time.Second)
	o.delay = between(r, 0, 4*time.Second)

	name := devstack.BrokerName(o.broker)
	e := event{
		detail: fmt.Sprintf("%s loses %s, %s", name, o.spans[0], o.sequel), length: 15 * time.Second, run: o.run,
		reserves: append(eachLink(name), partBroker(o.broker), partGates, partDatabase, partBeside,
			partBesideLink(linkDatabase)),
	}

	if o.sequel != noSequel {
		e.detail = fmt.Sprintf("%s (%s)", e.detail, o.spans[1])
		e.length *= 2
	}
	if o.dead {
		e.detail += ", with all replicas dead"
		e.reserves = append(e.reserves, eachReplica(partReplica)...)
	}

	return e
}

// cutter carries out an outage.
type cutter struct {
	outage
	w              *world
	name           string             // of the broker
	master, next   *devstack.Process  // next continues the log after a cut
	protectedUntil time.Time          // the next cut does not reach further back
	mark           int64              // the offset of a decoy that was stored before the gates closed
	bare           int                // see bareSize
	lost           []remoting.Message // the repairable messages of all cuts
	delivered      []remoting.Message // those of the last cut that only a repair brings back
	seen           []string           // the parts of the proof
	unproved       bool
}

func (o outage) run(ctx context.Context, w *world) (proof string, err error) {
	c := &cutter{outage: o, w: w, name: devstack.BrokerName(o.broker), protectedUntil: w.cuts.protectedUntil(o.broker)}
	c.master = w.stack.Broker(o.broker)
	c.next = c.master
	if o.standIn {
		c.next = w.standIn
	}

	if err := w.consumers.Stop(groupDown); err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, w.startConsumer(groupDown)) }()

	err = c.cutUnderLock(ctx)
	if err == nil && o.sequel != noSequel {
		c.awaitSequel(ctx)
		_, err = c.cut(context.WithoutCancel(ctx), o.spans[1])
	}
	if err = errors.Join(err, w.drainShop(ctx)); err != nil {
		return "", err
	}

	c.awaitAllBack(ctx)

	proof = strings.Join(c.seen, "; ")
	if c.unproved {
		w.log.InfoContext(ctx, "failed to observe all effects of a log cut", "seen", proof)
		return "", nil
	}
	return proof, nil
}

// addProof adds a part to the proof. If the part does not hold, the injection has
// no proof.
func (c *cutter) addProof(holds bool, format string, args ...any) {
	part := fmt.Sprintf(format, args...)
	if !holds {
		c.unproved = true
		part = "not seen: " + part
	}
	c.seen = append(c.seen, part)
}

// cutUnderLock makes the first cut, while the local transactions of the slow
// kinds and of the shop wait for a lock. They commit after decoys have taken
// the offsets of their half messages.
func (c *cutter) cutUnderLock(ctx context.Context) error {
	w := c.w
	detached := context.WithoutCancel(ctx)
	openGates, err := c.aim(ctx)
	if err != nil {
		return err
	}
	defer openGates()

	killed := time.Now()
	mark := c.mark
	if c.dead {
		each(w.replicas, (*replica).kill)
	}
	reused, err := c.cut(detached, c.spans[0])
	c.addProof(hitsWaiters(reused, mark), "decoys took the offsets of %d half messages", len(reused))

	if c.dead { // the transactions of the replicas have ended with them
		return errors.Join(err, startAll(ctx, w.replicas))
	}

	if c.sequel != whileComparing { // otherwise the comparison might be over too early
		pause.For(ctx, c.wait)
	}
	waiting, closed, failed := w.waitingSince(ctx, killed)
	c.addProof(closed == gateCount, "%d transactions waited across the cut", waiting)
	return errors.Join(err, failed)
}

// cut kills the master, cuts the span off its log, and starts the next master.
// Before any client reaches that one, decoys take the offsets of the lost half
// messages. cut returns these half messages.
func (c *cutter) cut(ctx context.Context, span time.Duration) (reused []remoting.Message, err error) {
	w := c.w
	first := len(c.seen) == 0
	span = min(span, time.Since(c.protectedUntil))
	since := time.Now().Add(-span)
	c.master.Kill()

	offset, err := rig.LogOffsetAt(w.stack, c.broker, since)
	if err != nil {
		return nil, err
	}
	if first {
		offset = min(offset, c.mark)
	}
	lost, err := rig.CutLog(w.stack, c.broker, offset)
	if err != nil {
		return nil, err
	}

	w.cuts.add(c.name, lost)
	w.cuts.protect(c.broker) // the rest is on the disk
	c.protectedUntil = time.Now()
	c.lost = slices.Concat(c.lost, repairable(lost), resentByProxy(lost))

	delivered, failed := w.keepDelivered(ctx, repairable(lost))
	c.delivered = delivered
	if first {
		c.bare = bareSize(lost, c.mark)
	}
	// A second cut may come so early that the service has delivered nothing
	// since the first one.
	c.addProof(len(delivered) > 0 || !first, "%s with %d delivered messages were lost",
		span.Round(100*time.Millisecond), len(delivered))

	links := slices.Concat(w.links(c.name, allReplicas...), w.links(linkStandIn, allReplicas...))
	each(links, (*rig.Link).Refuse)
	defer each(links, (*rig.Link).Heal)

	w.refilling.Store(true)
	defer w.refilling.Store(false)

	c.master, c.next = c.next, c.master
	if err = errors.Join(failed, rig.Start(c.master)); err != nil {
		return nil, err
	}

	return w.refill(ctx, c.name, lost, c.bare)
}

// awaitSequel waits for the moment of the second cut.
func (c *cutter) awaitSequel(ctx context.Context) {
	switch c.sequel {
	case whileComparing:
		c.addProof(c.w.awaitComparison(ctx, c.name), "a repair began")
		pause.For(ctx, c.delay)
	case whileSending:
		c.addProof(c.w.awaitRepaired(ctx, c.name, c.delivered, len(c.delivered)-1), "the first message came back")
	case afterRepair:
		c.awaitAllBack(ctx)
	case noSequel:
	}
}

// awaitAllBack waits for the repair of all cuts so far.
func (c *cutter) awaitAllBack(ctx context.Context) {
	back := c.w.awaitRepaired(ctx, c.name, c.lost, 0)
	c.addProof(back, "all came back within %s", time.Since(c.protectedUntil).Round(time.Second))
}
