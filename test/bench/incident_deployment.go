package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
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
func (d *deployment) start(ctx context.Context) error {
	b := d.bench
	d.name = d.way.name + time.Now().UTC().Format("-0102-150405")
	d.nameserver = b.nameserver

	d.topic = &topicReader{name: d.name, nameserver: b.nameserver, broker: b.brokerName}
	d.onClose(func() { d.topic.disconnect(ctx) })

	err := errors.Join(d.topic.create(ctx), d.createDatabase(ctx), os.WriteFile(b.kinds, d.way.config(d.name), 0o600))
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

// createDatabase replaces the previous deployment's database. The measured
// program migrates it, because that program may have another schema.
func (d *deployment) createDatabase(ctx context.Context) error {
	b := d.bench
	err := execute(ctx, b.databaseURL, `DROP DATABASE IF EXISTS incident WITH (FORCE)`, `CREATE DATABASE incident`)
	if err != nil {
		return err
	}
	d.databaseURL = strings.Replace(b.databaseURL, "/txsvc?", "/incident?", 1)

	migrate := exec.CommandContext(ctx, b.txsvc, "migrate", "up")
	migrate.Env = []string{"TXSVC_DATABASE_URL=" + d.databaseURL}
	if out, err := migrate.CombinedOutput(); err != nil {
		return fmt.Errorf("%s migrate up: %w: %s", b.txsvc, err, out)
	}

	return execute(ctx, d.databaseURL, `CREATE SCHEMA bench`, fmt.Sprintf(notesTable, "incident"))
}

// execute uses a new connection, because PostgreSQL may have been restarted.
func execute(ctx context.Context, databaseURL string, statements ...string) error {
	db, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		return fmt.Errorf("connecting to the database: %w", err)
	}
	defer db.Close(ctx)

	for _, statement := range statements {
		if _, err := db.Exec(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
	}
	return nil
}

func (d *deployment) startReplica(ctx context.Context, i int) error {
	start := func(address string) (command, error) {
		c, err := d.bench.service("native")(address)
		c.env = append(c.env,
			"TXSVC_DATABASE_URL="+d.databaseURL,
			"TXSVC_NAMESERVERS="+d.nameserver,
			"TXSVC_ROCKETMQ_GROUP="+d.name,
			"TXSVC_LOG_LEVEL="+d.bench.Incidents.logLevel,
		)
		return c, err
	}

	p, err := d.bench.serveOne(ctx, &contender{name: d.name, start: start})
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
	select {
	case <-p.ended:
		return d.replicas[(n+1)%len(d.replicas)].Load().address
	default:
		return p.address
	}
}

// delayBroker delays the service's calls to the broker.
func (d *deployment) delayBroker(ctx context.Context) (err error) {
	proxies := &network{}
	d.onClose(proxies.close)

	d.nameserver, err = proxies.proxyBroker(ctx, d.nameserver, copyLate(d.delay), copyPlain)
	return err
}
