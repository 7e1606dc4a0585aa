package main

import (
	"context"
	"fmt"
	"strings"
	"text/tabwriter"
)

// delayedLoop measures the latency of one connection while a network lies between
// the contenders and the servers. Round trips count there, and CPU time hardly does.
func (b *bench) delayedLoop(ctx context.Context) (err error) {
	if b.Delay == 0 {
		return nil
	}

	proxies := &network{}
	b.onClose(proxies.close)

	b.databaseURL, err = proxies.linkDatabase(ctx, b.databaseURL, b.Delay)
	if err != nil {
		return err
	}
	b.nameserver, err = proxies.linkBrokers(ctx, b, b.Delay, b.Delay)
	if err != nil {
		return err
	}

	// All processes have to restart with the new addresses, and a JVM is cold again.
	b.stopAll()
	for _, c := range b.list {
		if c.isJVM && b.Cold > 0 {
			if err := b.warmUp(ctx, c); err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}
	}

	b.Connections = 1
	for round := range b.Rounds {
		for _, c := range b.shuffled() {
			t, err := b.takeTurn(ctx, c, 0, b.Warm)
			if err != nil {
				return fmt.Errorf("%s with a delay: %w", c.name, err)
			}

			c.delayed = append(c.delayed, t)
			logf("with a delay, round %d: %-8s p50 %5.1f  p99 %6.1f ms  errors %d",
				round+1, c.name, t.P50, t.P99, t.Errors)
		}
	}

	return nil
}

// appendDelayed writes the tables of delayedLoop, if it has run.
func (r *results) appendDelayed(b *strings.Builder) {
	if r.Options.Delay == 0 {
		return
	}

	fmt.Fprintf(b, "\nOne connection, with %s of delay in each direction: medians\n\n", r.Options.Delay)

	w := tabwriter.NewWriter(b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "\tp50 ms\tp99\terrors\t")
	for _, c := range r.Contenders {
		s := summarize(c.Delayed)
		fmt.Fprintf(w, "%s\t%.1f\t%.1f\t%d\t\n", c.Name, s.P50, s.P99, s.Errors)
	}
	_ = w.Flush()

	writeRatios(b, "pairs of contenders with the delay", r.Delayed)
}
