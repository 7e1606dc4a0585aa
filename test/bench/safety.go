package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// This file measures what it costs to survive a failure: a synchronous standby for
// PostgreSQL, and SYNC_FLUSH for the broker of Java's producer.

// startSyncBroker starts the second broker of -equal-safety.
func (b *bench) startSyncBroker(ctx context.Context) error {
	ports, err := devstack.FreePorts(1, -2, 0, 1)
	if err != nil {
		return err
	}

	name := devstack.BrokerName(1)
	b.syncBroker = b.stack.Add(b.stack.BrokerSpec(name, name, ports[0], map[string]string{"flushDiskType": "SYNC_FLUSH"}))

	return b.syncBroker.Start(ctx)
}

// brokerOf returns the name of the broker that has the contender's topic.
func (b *bench) brokerOf(c *contender) string {
	if b.syncBroker != nil && c.isJVM {
		return devstack.BrokerName(1)
	}
	return devstack.BrokerName(0)
}

// broker returns the process of the broker that is being measured.
func (b *bench) broker() *devstack.Process {
	if b.brokerName == devstack.BrokerName(1) {
		return b.syncBroker
	}
	return b.stack.Broker(0)
}

// makeTopic creates the contender's topic on its broker.
func (b *bench) makeTopic(ctx context.Context, c *contender) error {
	masters, err := b.mq.Admin().Masters(ctx)
	if err != nil {
		return err
	}

	masters = slices.DeleteFunc(masters, func(m remoting.Master) bool { return m.Name != b.brokerOf(c) })
	return b.mq.Admin().CreateTopicOn(ctx, masters, c.topic, queues)
}

// startSyncStandby starts the standby of -sync-standby. No COMMIT waits for it yet.
func (b *bench) startSyncStandby(ctx context.Context) (err error) {
	b.primary, b.standby, err = rig.Servers(b.stack)
	if err != nil {
		return err
	}

	return b.standby.Follow(ctx, b.primary)
}

// takeTurnWithStandby measures a contender while each COMMIT waits for the standby.
// The standby also copies the log in the other turns, so its CPU time, which another
// machine would spend, is no part of the difference.
func (b *bench) takeTurnWithStandby(ctx context.Context, c *contender) (t turn, err error) {
	if err := b.primary.WaitForStandby(ctx, true); err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, b.primary.WaitForStandby(ctx, false)) }()

	t, err = b.takeTurn(ctx, c, 0, b.Warm)
	if err != nil {
		return t, err
	}

	var state string
	err = b.db.QueryRow(ctx, `select sync_state from pg_stat_replication`).Scan(&state)
	if err == nil && state != "sync" {
		err = fmt.Errorf("the standby is %s, so no COMMIT has waited for it", state)
	}

	return t, err
}
