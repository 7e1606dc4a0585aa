package main

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

const (
	standardOutage = time.Minute
	brokerPause    = 5 * time.Second
	// erasedSpan is how much of the broker's log a power cut erases. It must be
	// shorter than the lead-in, because earlier messages are not read again.
	erasedSpan = 2 * time.Second
)

// incident is a failure of one server.
type incident struct {
	name       string
	ofBroker   bool
	erases     bool // the broker loses messages
	isOutage   bool // -outage sets its length
	isSnapshot bool // nothing fails, so the service has to keep up meanwhile
	delayed    bool // calls to the broker take longer before, during and after it
	// prepare runs before the traffic begins. It may be nil.
	prepare func(*deployment, context.Context) error
	// cause returns when the server is back.
	cause func(*deployment, context.Context) error
}

func (i incident) String() string { return i.name }

// allIncidents has the outage late, so that the broker's check-backs about the
// short incidents arrive while the same topic is still being watched.
var allIncidents = []incident{
	{name: "pause", ofBroker: true, cause: (*deployment).pauseBroker},
	{name: "replica", cause: (*deployment).killReplica},
	{name: "postgres", cause: (*deployment).restartPostgres},
	{name: "restart", ofBroker: true, cause: (*deployment).restartBroker},
	{name: "power-cut", ofBroker: true, erases: true, cause: (*deployment).cutPower},
	{name: "outage", ofBroker: true, isOutage: true, cause: (*deployment).keepBrokerDown},
	{name: "outage-delay", ofBroker: true, isOutage: true, delayed: true, cause: (*deployment).keepBrokerDown},
}

func (d *deployment) pauseBroker(ctx context.Context) error {
	rig.Freeze(d.bench.stack.Broker(0), func() { pause.For(ctx, brokerPause) })
	return ctx.Err()
}

// killReplica kills the first replica, and starts another in its place.
func (d *deployment) killReplica(ctx context.Context) error {
	d.replicas[0].Load().Kill()
	return d.startReplica(ctx, 0)
}

func (d *deployment) restartPostgres(ctx context.Context) error {
	postgres := d.bench.stack.Postgres()
	if err := postgres.Stop(ctx); err != nil {
		return err
	}
	return rig.Start(postgres)
}

func (d *deployment) restartBroker(ctx context.Context) error {
	return d.stopBrokerUntil(ctx, time.Now())
}

func (d *deployment) keepBrokerDown(ctx context.Context) error {
	return d.stopBrokerUntil(ctx, time.Now().Add(d.bench.Incidents.outage))
}

func (d *deployment) stopBrokerUntil(ctx context.Context, start time.Time) error {
	broker := d.bench.stack.Broker(0)
	if err := broker.Stop(ctx); err != nil {
		return err
	}

	pause.For(ctx, time.Until(start))
	return d.startBroker(ctx)
}

func (d *deployment) startBroker(ctx context.Context) error {
	broker := d.bench.stack.Broker(0)
	return onSpareCores(ctx, broker, func() error { return rig.Start(broker) })
}

func (d *deployment) cutPower(ctx context.Context) error {
	stack := d.bench.stack
	since := time.Now().Add(-erasedSpan)
	stack.Broker(0).Kill()

	offset, err := rig.LogOffsetAt(stack, 0, since)
	if err != nil {
		return err
	}
	if _, err := rig.CutLog(stack, 0, offset); err != nil {
		return err
	}

	return d.startBroker(ctx)
}
