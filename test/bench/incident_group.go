package main

import (
	"context"
	"fmt"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/consumers"
)

// groupTimeout is how long the group may go without a new message while it lacks
// some. Java's client finds a restarted broker with its next heartbeat, within 30 s.
const groupTimeout = time.Minute

// consumerGroup is a group with one push consumer in Java, which reads a
// deployment's topic through all its incidents.
type consumerGroup struct {
	name    string
	process *consumers.Process

	read    int             // deliveries that are counted
	got     map[string]bool // by message id
	repeats int             // since the last call of takeRepeats
}

func (d *deployment) startGroup() error {
	process, err := consumers.Launch(d.bench.dir, d.bench.stack.Classpath())
	if err != nil {
		return fmt.Errorf("starting the consumer group: %w", err)
	}
	d.onClose(process.Kill)

	d.group = &consumerGroup{name: d.name + "-consumers", process: process, got: map[string]bool{}}
	return process.Start(consumers.Group{Name: d.group.name, Address: d.bench.nameserver, Topics: []string{d.name}})
}

// countMissed waits until the group has the messages with these ids, or gets no
// more of them. It returns the number that the group lacks.
func (g *consumerGroup) countMissed(ctx context.Context, ids []string) int {
	missed := len(ids)
	for deadline := time.Now().Add(groupTimeout); time.Now().Before(deadline); {
		g.count(g.process.MessagesFrom(g.name, g.read))
		if lacking := g.lacking(ids); lacking < missed {
			missed = lacking
			deadline = time.Now().Add(groupTimeout)
		}
		if missed == 0 || !pause.For(ctx, 500*time.Millisecond) {
			break
		}
	}

	return missed
}

func (g *consumerGroup) count(deliveries []consumers.Message) {
	g.read += len(deliveries)
	for _, m := range deliveries {
		if g.got[m.MessageID] {
			g.repeats++
		}
		g.got[m.MessageID] = true
	}
}

func (g *consumerGroup) lacking(ids []string) (n int) {
	for _, id := range ids {
		if !g.got[id] {
			n++
		}
	}
	return n
}

func (g *consumerGroup) takeRepeats() int {
	repeats := g.repeats
	g.repeats = 0
	return repeats
}
