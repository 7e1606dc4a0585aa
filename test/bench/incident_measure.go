package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	coldWarmUp   = 5 * time.Second // for a broker that has had no messages yet
	wayWarmUp    = 2 * time.Second
	capacityLoad = 3 * time.Second
	leadSeconds  = 3 // of steady traffic before each incident
)

// measureCapacity warms the deployment up, and measures how many messages per
// second it delivers.
func (d *deployment) measureCapacity(ctx context.Context) (err error) {
	warmUp := coldWarmUp
	if d.bench.isBrokerWarm {
		warmUp = wayWarmUp
	}
	if _, err := d.deliverFlatOut(ctx, warmUp); err != nil {
		return err
	}
	d.bench.isBrokerWarm = true

	d.capacity, err = d.deliverFlatOut(ctx, capacityLoad)
	return err
}

// deliverFlatOut runs a closed loop, and returns the messages per second. The
// clock stops when 99 % are visible, so a backlog counts and a straggler does not.
func (d *deployment) deliverFlatOut(ctx context.Context, length time.Duration) (float64, error) {
	began := time.Now()
	d.clients.sendFlatOut(ctx, d.bench.Connections, length)

	got := d.clients.takeAnswers()
	count := len(got.accepted)
	if count == 0 {
		return 0, fmt.Errorf("no request was accepted: %s", got.refused)
	}

	total := len(d.clients.accepted)
	if err := d.topic.awaitCount(ctx, total-count/100); err != nil {
		return 0, err
	}
	perSecond := float64(count) / time.Since(began).Seconds()

	return perSecond, d.topic.awaitCount(ctx, total)
}

// measureCell causes one incident under steady traffic.
func (d *deployment) measureCell(ctx context.Context, i incident) (cell, error) {
	o := d.bench.Incidents
	c := cell{
		Way:         d.way.name,
		Incident:    i.name,
		MustAccept:  d.way.hasOutbox && i.ofBroker,
		IsSnapshot:  i.isSnapshot,
		AwaitsGroup: d.hasGroup && i.erases,
		Capacity:    d.capacity,
		Rate:        cmp.Or(o.rate, d.capacity/2),
		Delay:       milliseconds(d.delay),
		Started:     time.Now().UTC(),
		Log:         d.name + ".log",
	}
	if i.isOutage {
		c.Outage = o.outage.Seconds()
	}
	if o.verbose {
		fmt.Println(c.seriesHeader())
	}

	if i.prepare != nil {
		if err := i.prepare(d, ctx); err != nil {
			return c, err
		}
	}

	s, err := d.newSampler(ctx, i.isSnapshot)
	if err != nil {
		return c, err
	}

	stop := d.clients.sendSteadily(ctx, c.Rate)
	err = d.observe(ctx, i, s, &c)
	stop()
	if err != nil {
		return c, err
	}

	last := d.clients.takeAnswers()
	c.LastAccepted = len(last.accepted)
	c.LastRefused = last.refused

	c.Defects, err = d.findDefects(ctx)
	if err != nil || !d.hasGroup {
		return c, err
	}

	c.Defects.Missed, c.Repeats = d.group.judge(ctx, d.topic.ids)
	return c, nil
}

// observe samples each second, from the lead-in until the cell's result is known.
func (d *deployment) observe(ctx context.Context, i incident, s *sampler, c *cell) error {
	o := d.bench.Incidents
	record := func(p phase) {
		sample := s.next(ctx)
		sample.Phase = p
		c.Series = append(c.Series, sample)
		if o.verbose {
			fmt.Println(c.seriesLine(sample))
		}
	}

	lead := leadSeconds
	if i.isSnapshot {
		lead = secondsPerMinute
	}
	for range lead {
		record(phaseBefore)
	}

	// The second in which the server returns still belongs to the incident.
	c.Began = s.elapsed()
	running, ended := context.WithCancel(ctx)
	defer ended()

	var fault errgroup.Group
	fault.Go(func() error {
		defer ended()
		err := i.cause(d, ctx)
		c.Ended = s.elapsed()
		return err
	})
	for running.Err() == nil {
		record(phaseDuring)
	}
	if err := fault.Wait(); err != nil {
		return err
	}

	for ctx.Err() == nil && !c.isDecided(o.watch) {
		record(phaseAfter)
	}
	return errors.Join(ctx.Err(), s.buffersErr)
}
