package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// The brokers that both installations use, and the traffic of each measurement.
const (
	companyBrokers  = 4
	companyQueues   = 16 // of each topic on each broker
	companyDistance = 15 * time.Millisecond
	companyRate     = 200 // messages per second, without -rate
)

// companyTimerSlack keeps the polling threads of four brokers from using a fifth of a
// core. It does not change the times at which the brokers store messages.
const companyTimerSlack = 25 * time.Millisecond

// size describes an installation. Every second topic is ordered.
type size struct {
	name             string
	topics, replicas int
}

var (
	smallSize = size{name: "small", topics: 10, replicas: 2}
	largeSize = size{name: "large", topics: 1000, replicas: 8}
)

func (s size) topic(i int) string { return fmt.Sprintf("%s-%d", s.name, i) }

// companyPart is a part of the comparison.
type companyPart string

func (p companyPart) String() string { return string(p) }

const (
	partCost    companyPart = "cost"    // at rest, and for each message
	partBrokers companyPart = "brokers" // one broker is slow, frozen or restarting
	partScaling companyPart = "scaling"
)

var companyParts = []companyPart{partCost, partBrokers, partScaling}

// company is a run that compares a small installation with a large one.
type company struct {
	*bench
	ways []companyWay
	rate float64

	network    network
	nameserver string // leads to the network's links
	report     companyReport
}

func measureCompany(ctx context.Context, o options) error {
	parts, partsErr := matching(companyParts, o.Company)
	ways, waysErr := matching(companyWays, o.Incidents.ways)
	if err := errors.Join(partsErr, waysErr); err != nil {
		return err
	}

	c := &company{bench: &bench{options: o, logDir: o.Incidents.dir}, ways: ways, rate: cmp.Or(o.Incidents.rate, companyRate)}
	defer c.close()
	if err := c.start(ctx); err != nil {
		return err
	}

	m := c.machine(ctx)
	m.Broker = fmt.Sprintf("%d light brokers, %s away", companyBrokers, companyDistance)
	fmt.Printf("%s\nlogs: %s\n", m, c.logDir)

	err := c.measure(ctx, parts)
	return errors.Join(err, c.report.write(os.Stdout))
}

// measure runs one installation at a time, because they share the cores.
func (c *company) measure(ctx context.Context, parts []companyPart) error {
	hasCost := slices.Contains(parts, partCost)
	hasBrokers := slices.Contains(parts, partBrokers)

	var small costs
	err := c.withInstallation(ctx, smallSize, func(in *installation) (err error) {
		if hasCost {
			small, err = in.measureCosts(ctx)
		}
		// Twenty replicas with the topics of the large one would fill two cores at rest.
		if err == nil && slices.Contains(parts, partScaling) {
			err = in.measureScaling(ctx)
		}
		return err
	})
	if err != nil || !hasCost && !hasBrokers {
		return err
	}

	return c.withInstallation(ctx, largeSize, func(in *installation) (err error) {
		if hasCost {
			err = in.compareCosts(ctx, small)
		}
		if err == nil && hasBrokers {
			err = in.measureBrokers(ctx)
		}
		return errors.Join(err, in.judgeMemory())
	})
}

// start starts the servers, and puts links before the brokers.
func (c *company) start(ctx context.Context) (err error) {
	if err := c.prepareService(ctx); err != nil {
		return err
	}
	if err := c.writeTopics(); err != nil {
		return fmt.Errorf("creating the topics: %w", err)
	}

	if err := c.startCountingStack(ctx, companyBrokers, companyTimerSlack); err != nil {
		return err
	}

	c.network = network{calls: new(atomic.Int64), routeCalls: new(atomic.Int64)}
	c.onClose(c.network.close)

	c.nameserver, err = c.network.linkBrokers(ctx, c.bench, companyDistance, 0)
	return err
}

// writeTopics puts the topics into the stores of the brokers before they start. A
// running broker would rewrite that file for each topic.
func (c *company) writeTopics() error {
	table := make(map[string]any)
	for _, s := range []size{smallSize, largeSize} {
		for i := range s.topics {
			table[s.topic(i)] = map[string]any{
				"topicName":      s.topic(i),
				"readQueueNums":  companyQueues,
				"writeQueueNums": companyQueues,
				"perm":           remoting.PermRead | remoting.PermWrite,
			}
		}
	}

	text, err := json.Marshal(map[string]any{"topicConfigTable": table, "dataVersion": map[string]int{"counter": 1}})
	if err != nil {
		return err
	}

	for i := range companyBrokers {
		dir := filepath.Join(c.dir, "stack", "rocketmq", devstack.BrokerName(i), "store", "config")
		if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // PostgreSQL's user has to pass
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, "topics.json"), text, 0o600); err != nil {
			return err
		}
	}

	return nil
}
