package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

// deployment is a service for one way, with its clients. It has its own
// database, topic, producer group and consumer group on the shared stack.
type deployment struct {
	bench *bench
	way   way
	delay time.Duration // added to each call to the broker
	// A snapshot's cell has no group, because it measures the database's cost.
	hasGroup bool

	name        string // of the topic, the producer group and the log
	databaseURL string
	nameserver  string
	topic       *topicReader
	group       *consumerGroup // nil without hasGroup
	replicas    []atomic.Pointer[process]
	clients     *clients
	capacity    float64 // delivered messages per second
	closers     []func()
}

// start returns when the service is ready. Call close even after an error.
func (d *deployment) start(ctx context.Context) (err error) {
	b := d.bench
	d.name = d.way.name + time.Now().UTC().Format("-0102-150405")
	d.nameserver = b.nameserver

	d.topic = &topicReader{name: d.name, nameserver: b.nameserver, broker: b.brokerName}
	d.onClose(func() { d.topic.disconnect(ctx) })

	if err := d.topic.create(ctx); err != nil {
		return err
	}
	d.databaseURL, err = b.deploy(ctx, "incident", d.way.config(d.name))
	if err != nil {
		return err
	}

	if d.delay > 0 {
		if err := d.delayBroker(ctx); err != nil {
			return fmt.Errorf("delaying the broker: %w", err)
		}
	}

	if d.hasGroup {
		if err := d.startGroup(); err != nil {
			return err
		}
	}

	d.replicas = make([]atomic.Pointer[process], max(b.Replicas, 1))
	for i := range d.replicas {
		if err := d.startReplica(ctx, i); err != nil {
			return err
		}
	}

	send, err := d.newSender(ctx)
	d.clients = &clients{send: send}
	return err
}

func (d *deployment) onClose(f func()) { d.closers = append(d.closers, f) }

// close stops the service and its clients. It does nothing if d is nil.
func (d *deployment) close() {
	if d == nil {
		return
	}

	for i := range d.replicas {
		if p := d.replicas[i].Load(); p != nil {
			p.stop()
		}
	}
	for _, f := range slices.Backward(d.closers) {
		f()
	}
}

func (d *deployment) startReplica(ctx context.Context, i int) error {
	p, err := d.bench.startReplica(ctx, d.name, d.databaseURL, d.nameserver)
	if err != nil {
		return err
	}

	d.replicas[i].Store(p)
	return nil
}

// address returns the replica for the n-th request. Like a load balancer, it
// skips a replica that has ended.
func (d *deployment) address(n int) string {
	p := d.replicas[n%len(d.replicas)].Load()
	if p.State() != nil {
		p = d.replicas[(n+1)%len(d.replicas)].Load()
	}
	return p.Address
}

// delayBroker delays the service's calls to the broker.
func (d *deployment) delayBroker(ctx context.Context) (err error) {
	proxies := &network{}
	d.onClose(proxies.close)

	d.nameserver, err = proxies.linkBrokers(ctx, d.bench, d.delay, 0)
	return err
}
