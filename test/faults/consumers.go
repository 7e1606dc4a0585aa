package faults

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/consumers"
)

// The consumer groups that read the replicas' topics during the whole run. Each has
// two consumers.
const (
	groupUp       = "stays-up"
	groupDown     = "down-during-losses"
	groupProxied  = "through-the-proxy"
	groupGo       = "in-go"
	groupDeployed = "deployed" // only if the plan has deploymentFault
)

// groupManaged reads the topics of the service behind the proxy, through the proxy.
const groupManaged = "behind-the-proxy"

// goConsumersGap is the time between the starts of the consumers in Go. They find a
// restarted broker with their next heartbeats, so they also return that far apart.
const goConsumersGap = 8 * time.Second

func (w *world) startConsumers(ctx context.Context, o Options) (err error) {
	w.consumers, err = consumers.Launch(w.dir, w.stack.Classpath())
	if err != nil {
		return err
	}
	w.atClose(w.consumers.Kill)

	o.Race = false // the client has races of its own
	binary, err := build(ctx, o, consumers.GoProgram)
	if err != nil {
		return err
	}

	w.consumerGroups = []string{groupUp, groupDown, groupProxied, groupGo}
	if o.needs(deploymentFault) {
		w.consumerGroups = append(w.consumerGroups, groupDeployed)
	}
	if o.needs("crowded-crash") {
		if err := w.skipCrowd(ctx, o.Messages); err != nil {
			return err
		}
	}

	second := time.Now().Add(goConsumersGap)
	err = errors.Join(w.startGoConsumer(binary),
		w.startConsumer(groupUp), w.startConsumer(groupDown), w.startConsumer(groupProxied), w.startConsumer(groupManaged))
	if err != nil {
		return err
	}

	if o.needs(deploymentFault) {
		if err := w.startConsumer(groupDeployed); err != nil {
			return err
		}
	}

	pause.For(ctx, time.Until(second))
	return w.startGoConsumer(binary)
}

func (w *world) describeGroup(name string) consumers.Group {
	g := consumers.Group{Name: name, Address: w.stack.Nameservers()[0], Topics: slices.Collect(maps.Keys(topics()))}
	switch name {
	case groupProxied:
		g.Address = w.proxy.Remoting
	case groupManaged:
		g.Address = w.proxy.Remoting
		g.Topics = []string{proxiedTopic, halvesTopic}
	case groupUp:
		g.Topics = append(g.Topics, sameIDsTopic)
	}

	return g
}

// startConsumer starts both consumers of a group in Java.
func (w *world) startConsumer(name string) error {
	g := w.describeGroup(name)
	if err := w.consumers.Start(g); err != nil {
		return err
	}

	return w.consumers.Start(g)
}

func (w *world) startGoConsumer(binary string) error {
	c, err := w.consumers.StartGo(binary, w.describeGroup(groupGo))
	if err != nil {
		return err
	}
	w.atClose(c.Kill)

	return nil
}
