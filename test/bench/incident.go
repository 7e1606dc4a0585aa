package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// The light broker starts fast, and leaves the cores to the service afterwards:
// it has neither the optimizing compiler nor the timer wheel.
var (
	lightJavaOptions  = slices.Concat(javaOptions, []string{"-XX:TieredStopAtLevel=1"})
	lightBrokerConfig = map[string]string{"timerWheelEnable": "false", "reviveQueueNum": "1"}
)

// measureIncidents measures how the service catches up while clients keep
// sending. Its result is a table with a cell for each way and incident.
func measureIncidents(ctx context.Context, o options) error {
	ways, incidents, err := o.Incidents.chosen()
	if err := errors.Join(err, o.Incidents.validate()); err != nil {
		return err
	}

	b := &bench{options: o, brokerName: devstack.BrokerName(0), logDir: o.Incidents.dir}
	defer b.close()
	if err := b.prepareIncidents(ctx); err != nil {
		return err
	}

	m := b.machine(ctx)
	m.Broker = "light: no timer wheel, " + strings.Join(lightJavaOptions, " ")
	if o.Incidents.program != "" {
		m.Commit = filepath.Base(o.Incidents.program)
	}
	fmt.Printf("%s\nresults and logs: %s\n\n", m, b.logDir)

	// A way that cannot be measured fails the run, but the other ways go on.
	var cells []cell
	var failed error
	for _, w := range ways {
		measured, err := b.measureWay(ctx, w, incidents, m)
		cells = append(cells, measured...)
		if err == nil {
			continue
		}

		logf("%s: %v", w, err)
		failed = errors.Join(failed, fmt.Errorf("%s is incomplete: %w", w, err))
		if ctx.Err() != nil || b.stack.Heal(ctx) != nil {
			break
		}
	}

	return errors.Join(failed, writeIncidents(os.Stdout, cells, o.SVG))
}

// prepareIncidents builds the service, and starts the stack that all cells share.
func (b *bench) prepareIncidents(ctx context.Context) error {
	if err := b.prepareService(ctx); err != nil {
		return err
	}

	settings := maps.Clone(postgresConfig)
	settings["hot_standby_feedback"] = "on" // for the incident "standby"

	return b.startStackWith(ctx, devstack.Options{
		PostgresConfig: settings,
		JavaOptions:    lightJavaOptions,
		BrokerConfig:   lightBrokerConfig,
		WholeChecksums: true,
	})
}

// measureWay lets the incidents hit one deployment in turn, so that each finds
// earlier traffic. The deployment is replaced when a cell leaves trouble that
// would spoil the next one, and when the delay to the broker or the need for a
// consumer group changes.
func (b *bench) measureWay(ctx context.Context, w way, incidents []incident, m machine) (cells []cell, err error) {
	var d *deployment
	defer func() { d.close() }()

	spoiled := false
	for _, i := range incidents {
		var delay time.Duration
		if i.delayed {
			delay = b.Incidents.delay
		}

		if d == nil || spoiled || d.delay != delay || d.hasGroup == i.isSnapshot {
			d.close()
			d = &deployment{bench: b, way: w, delay: delay, hasGroup: !i.isSnapshot}
			if err := d.start(ctx); err != nil {
				return cells, err
			}
			if err := d.measureCapacity(ctx); err != nil {
				return cells, fmt.Errorf("measuring the capacity: %w", err)
			}
		}

		c, err := d.measureCell(ctx, i)
		if err != nil {
			return cells, fmt.Errorf("%s: %w", i, err)
		}
		c.Machine = m
		cells = append(cells, c)

		fmt.Println(c.summary())
		if err := appendCell(filepath.Join(b.logDir, cellsFile), c); err != nil {
			return cells, err
		}

		_, caughtUp := c.catchUpTime()
		spoiled = !caughtUp || c.Defects != defects{}
	}

	return cells, nil
}
