package main

import (
	"context"
	"fmt"
	"time"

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
	repeats int // in earlier cells
}

func (d *deployment) startGroup() error {
	process, err := consumers.Launch(d.bench.dir, d.bench.stack.Classpath())
	if err != nil {
		return fmt.Errorf("starting the consumer group: %w", err)
	}
	d.onClose(process.Kill)

	d.group = &consumerGroup{name: d.name + "-consumers", process: process}
	return process.Start(consumers.Group{Name: d.group.name, Address: d.bench.nameserver, Topics: []string{d.name}})
}

// judge waits until the group has the messages with these ids, or gets no more of
// them. It returns the number that the group lacks, and its repeats since the last call.
func (g *consumerGroup) judge(ctx context.Context, ids []string) (missed, repeats int) {
	missed = len(g.process.Await(ctx, g.name, ids, groupTimeout))

	repeats = consumers.Count(g.process.Messages(g.name)).Repeats() - g.repeats
	g.repeats += repeats

	return missed, repeats
}
