package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// steadyRate is the number of messages per second whose lateness is measured.
	steadyRate = 200
	// idleAfter is the time after which a service without messages is idle.
	idleAfter = 12 * time.Second
)

// scheduleBacklog returns SQL that schedules $1 messages. deliverAt is SQL for
// the time of the n-th message.
func scheduleBacklog(deliverAt string) string {
	body := fmt.Sprintf(messageText, "n", backlogKeys)

	return `SELECT count(txsvc.schedule('bench-publish', ` + backlogKeys + `, ` + body + `, ` + deliverAt + `))
		FROM generate_series(1, $1::int) AS n`
}

// measureSchedule measures how fast and how punctually scheduled messages are
// sent, and what they cost while they wait.
func measureSchedule(ctx context.Context, o options) error {
	b := &bench{options: o, brokerName: devstack.BrokerName(0)}
	r := &relayRun{bench: b, relay: b.publishRelay()}
	defer r.close()

	if err := r.start(ctx); err != nil {
		return err
	}
	fmt.Printf("%s\n\nschedule: messages that are scheduled in SQL\n\n", b.machine(ctx))

	for _, step := range []func(context.Context) error{r.reportDueAtOnce, r.reportLateness, r.reportWaiting} {
		if err := step(ctx); err != nil {
			return err
		}
	}

	return nil
}

// awaitScheduled waits until no scheduled message is left to send.
func (r *relayRun) awaitScheduled(ctx context.Context) error {
	err := r.bench.awaitTrue(ctx, `SELECT NOT EXISTS (SELECT FROM txsvc.transactions WHERE delivery = 'scheduled')`)
	if err != nil {
		return err
	}

	return r.relay.awaitAllSent(ctx)
}

// reportDueAtOnce compares messages that are due at once with a published backlog.
func (r *relayRun) reportDueAtOnce(ctx context.Context) error {
	var publishedRates, dueRates []float64
	peakMiB := 0
	for range r.bench.Rounds {
		publishedRate, err := r.drainRate(ctx, publishBacklog)
		if err != nil {
			return err
		}
		dueRate, err := r.drainRate(ctx, scheduleBacklog("now()"))
		if err != nil {
			return err
		}
		mib, err := peakMemory(r.process.PID())
		if err != nil {
			return err
		}

		publishedRates = append(publishedRates, publishedRate)
		dueRates = append(dueRates, dueRate)
		peakMiB = max(peakMiB, mib)
	}

	fmt.Printf("  %d due at once: %.0f messages per second, %.2f times a published backlog (%.0f), in %d MiB\n",
		r.bench.Scheduled/10, medianOf(dueRates), medianOf(dueRates)/medianOf(publishedRates),
		medianOf(publishedRates), peakMiB)

	return nil
}

// drainRate stores a backlog while the service is stopped, and returns how many
// of its messages the new service sends per second.
func (r *relayRun) drainRate(ctx context.Context, backlog string) (perSecond float64, err error) {
	b := r.bench
	messages := b.Scheduled / 10

	r.process.stop()
	if err := b.storeBacklog(ctx, backlog, messages, 10_000); err != nil {
		return 0, err
	}
	before, err := b.visible(ctx, r.relay.topic)
	if err != nil {
		return 0, err
	}

	r.process, err = b.serve(ctx, r.relay.contender)
	if err != nil {
		return 0, err
	}
	var result published
	if err := b.awaitBacklog(ctx, r.relay, r.process, before, messages, &result); err != nil {
		return 0, err
	}

	return float64(result.messages) / result.took.Seconds(), r.awaitScheduled(ctx)
}

// peakMemory returns the largest resident memory of a process so far, in MiB.
func peakMemory(pid int) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, fmt.Errorf("reading the service's memory: %w", err)
	}

	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	digits, _, _ := strings.Cut(rest, "kB")
	kib, err := strconv.Atoi(strings.TrimSpace(digits))

	return kib >> 10, err
}

// reportLateness measures the time from deliver_at to the broker's confirmation.
func (r *relayRun) reportLateness(ctx context.Context) error {
	b := r.bench
	messages := int(4 * b.Duration.Seconds() * steadyRate)
	backlog := scheduleBacklog(fmt.Sprintf(`now() + interval '3 s' + n * interval '1 s' / %d`, steadyRate))

	began := time.Now()
	if err := b.storeBacklog(ctx, backlog, messages, messages); err != nil {
		return err
	}
	pause.For(ctx, 4*b.Duration) // the query below would disturb the measurement
	if err := r.awaitScheduled(ctx); err != nil {
		return err
	}

	var late []float64
	err := b.db.QueryRow(ctx, `SELECT percentile_cont('{0.5,0.99,1}'::float8[])
			WITHIN GROUP (ORDER BY extract(epoch FROM delivered_at - deliver_at) * 1000)
		FROM txsvc.transactions WHERE created_at >= $1`, began).Scan(&late)
	if err != nil {
		return fmt.Errorf("reading how late the messages were: %w", err)
	}
	fmt.Printf("  %d a second: %.0f ms late at p50, %.0f at p99, %.0f at most\n", steadyRate, late[0], late[1], late[2])

	return nil
}

// reportWaiting compares the costs without and with messages for next week.
func (r *relayRun) reportWaiting(ctx context.Context) error {
	b := r.bench
	for _, waiting := range []int{0, b.Scheduled} {
		if err := b.storeBacklog(ctx, scheduleBacklog("now() + interval '7 days'"), waiting, 10_000); err != nil {
			return err
		}
		if _, err := b.db.Exec(ctx, "VACUUM ANALYZE"); err != nil { // or autovacuum would do it during the measurement
			return fmt.Errorf("vacuuming: %w", err)
		}

		pause.For(ctx, idleAfter)
		first, err := b.use(ctx, r.process)
		if err != nil {
			return err
		}
		pause.For(ctx, 4*b.Duration)
		last, err := b.use(ctx, r.process)
		if err != nil {
			return err
		}
		idle := last.service + last.postgres - first.service - first.postgres

		r.with = nil
		r.without = nil
		for range b.Rounds {
			if err := r.commit(ctx); err != nil {
				return err
			}
		}

		fmt.Printf("  %7d waiting: %.1f ms of CPU per idle second; "+
			"txsvc.publish leaves %.2f of the commits (%.0f to %.0f a second)\n",
			waiting, milliseconds(idle)/last.at.Sub(first.at).Seconds(), medianOf(r.with)/medianOf(r.without),
			slices.Min(r.with), slices.Max(r.with))
	}

	return nil
}
