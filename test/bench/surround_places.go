package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/test/harness/pgrelay"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// The brokers, by their numbers.
const (
	nearBroker = iota
	farBroker
)

// surroundRate is the number of requests per second, without -rate.
const surroundRate = 100

// surrounding describes the servers around a service, and its traffic. A distance is
// the time that a round trip takes longer.
type surrounding struct {
	name string
	ways []surroundWay
	rate float64 // requests per second

	isPooled         bool // behind PgBouncer, with a large catalog
	databaseDistance time.Duration
	brokerDistance   time.Duration // of the far broker
	proxyDistance    time.Duration // 0: no proxy

	// The backlogs count as drained when the consumer has this number of their
	// messages from the near broker. 0: there are no backlogs.
	timedMessages int
}

func (s surrounding) String() string { return s.name }

// allSurroundings has those with a proxy last, because an idle proxy needs CPU time.
func allSurroundings(o options) []surrounding {
	rate := cmp.Or(o.Incidents.rate, surroundRate)

	// Only the brokers concern package producer.
	onBothBrokers := slices.Concat(serviceWays, []surroundWay{producerWay})
	for i := range onBothBrokers {
		onBothBrokers[i].brokers = []int{nearBroker, farBroker}
	}

	// With few keys, a backlog waits for the network, and needs little CPU time.
	far := publishedWay.withBacklog("far", o.Backlog)
	far.keys = 2
	far.brokers = []int{farBroker}

	// While they are timed, these backlogs exceed the 4,000 messages that the service
	// takes from a topic at once.
	var fifo []surroundWay
	for i := range 3 {
		w := orderedPublishedWay.withBacklog(fmt.Sprint("fifo-", i), 4700)
		w.keys = 8
		fifo = append(fifo, w)
	}

	third := o.Backlog / 3
	return []surrounding{
		{name: "pooler", ways: serviceWays, rate: rate, isPooled: true},
		{name: "database", ways: serviceWays, rate: rate, databaseDistance: 10 * time.Millisecond},
		{name: "brokers", ways: onBothBrokers, rate: rate, brokerDistance: 40 * time.Millisecond},
		{
			name: "backlog-ways",
			ways: []surroundWay{
				publishedWay.withBacklog("published", third),
				orderedPublishedWay.withBacklog("ordered-published", third),
				scheduledWay.withBacklog("scheduled", third),
				halfWay, orderedOutboxWay,
			},
			rate:          rate,
			timedMessages: 3 * third,
		},
		{
			name:           "backlog-far",
			ways:           []surroundWay{far, publishedWay.withBacklog("near", o.Backlog)},
			rate:           rate,
			brokerDistance: 100 * time.Millisecond,
			timedMessages:  o.Backlog,
		},
		{name: "proxy", ways: serviceWays, rate: rate, proxyDistance: 20 * time.Millisecond},
		{name: "backlog-proxy", ways: fifo, rate: 45, proxyDistance: 20 * time.Millisecond, timedMessages: 1800},
	}
}

// createCatalog creates 8,000 functions of 5 kB, which no request calls. Like real ones,
// they have the word SET, which slows down a search for changed settings.
const createCatalog = `DO $do$ BEGIN
	CREATE SCHEMA reports;
	FOR f IN 1..8000 LOOP
		EXECUTE format('CREATE FUNCTION reports.total_%s(amount bigint) RETURNS bigint LANGUAGE plpgsql AS %L', f, (
			SELECT 'BEGIN ' || string_agg(format(statement, left(md5(f || '-' || line), 28)), E'\n') || ' RETURN amount; END'
			FROM generate_series(1, 50) AS line, LATERAL (SELECT CASE
				WHEN line <= 3 THEN 'UPDATE reports.sales SET total = total + amount WHERE region = %L;'
				ELSE 'amount := amount + (SELECT count(*) FROM reports.sales WHERE region = %L);'
			END) AS s (statement)));
	END LOOP;
END $do$`

const replaceFunction = `CREATE OR REPLACE FUNCTION reports.total_1(amount bigint) RETURNS bigint
	LANGUAGE plpgsql AS 'BEGIN RETURN amount; END'`

// reachDatabase returns the URL by which the service reaches its database.
func (t *trial) reachDatabase(ctx context.Context, databaseURL string) (string, error) {
	if t.databaseDistance > 0 {
		return t.network.linkDatabase(ctx, databaseURL, t.databaseDistance/2)
	}
	if !t.isPooled {
		return databaseURL, nil
	}

	// docs/deploy.md asks for the three defaults.
	const setDefault = "ALTER DATABASE " + trialDatabase + " SET "
	err := execute(ctx, databaseURL, "SET check_function_bodies = off", createCatalog, "VACUUM ANALYZE",
		setDefault+"statement_timeout = '5s'", setDefault+"synchronous_commit = on", setDefault+"jit = off")
	if err != nil {
		return "", err
	}

	pooler := pgrelay.PgBouncer{Mode: "transaction", Settings: []string{"default_pool_size = 20"}} // PgBouncer's default
	pooledURL, stop, err := pooler.Start(ctx, databaseURL)
	if err != nil {
		return "", err
	}
	t.onClose(func() { stop() })

	return pooledURL, nil
}

// reachBrokers returns the address by which the service reaches RocketMQ: that of a
// name server, or that of a proxy.
func (t *trial) reachBrokers(ctx context.Context) (nameserver, proxy string, err error) {
	t.network.calls = new(atomic.Int64)
	t.network.routeCalls = new(atomic.Int64)

	if t.proxyDistance == 0 {
		nameserver, err = t.network.linkBrokers(ctx, t.survey.bench, 0, 0)
		if err == nil {
			t.network.brokers[farBroker].SetLatency(t.brokerDistance, 0)
		}
		return nameserver, "", err
	}

	started, err := rig.StartProxy(ctx, t.survey.stack)
	if err != nil {
		return "", "", err
	}

	link, err := t.network.link(ctx, started.GRPC, rig.LinkOptions{})
	if err != nil {
		return "", "", err
	}
	link.SetLatency(t.proxyDistance, 0)

	return "", link.Addr(), nil
}
