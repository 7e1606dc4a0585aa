package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/bench/load"
	"github.com/txsvc/txsvc/test/bench/usage"
)

// countTimeout lets a sample end before the next one is due.
const countTimeout = 700 * time.Millisecond

// sampler measures the seconds of one cell. It takes the backlog from the
// clients' answers and the ends of the queues, so it neither burdens the
// database nor trusts the service.
type sampler struct {
	deployment *deployment
	began      time.Time
	expected   int                   // messages that the topic would have without a backlog
	visible    int                   // messages in the topic when the broker last answered
	cpu        map[int]time.Duration // by process id, at the last sample

	db         *pgx.Conn // for reading the buffers; nil if they are not counted
	buffers    int64     // at the last sample
	buffersErr error     // spoils the cell
}

func (d *deployment) newSampler(ctx context.Context, countsBuffers bool) (*sampler, error) {
	visible, err := d.topic.count(ctx)
	if err != nil {
		return nil, err
	}

	for i := range d.replicas {
		// The value 5 resets the peak of resident memory; see proc(5).
		file := fmt.Sprintf("/proc/%d/clear_refs", d.replicas[i].Load().PID())
		if err := os.WriteFile(file, []byte("5"), 0o600); err != nil {
			return nil, fmt.Errorf("resetting the service's peak memory: %w", err)
		}
	}

	s := &sampler{deployment: d, began: time.Now(), expected: visible, visible: visible, cpu: map[int]time.Duration{}}
	if countsBuffers {
		if s.db, err = pgx.Connect(ctx, d.databaseURL); err != nil {
			return nil, fmt.Errorf("connecting to the database: %w", err)
		}
		d.onClose(func() { _ = s.db.Close(ctx) })
	}

	s.readUsage(new(second))
	s.newBuffers(ctx)
	return s, nil
}

func (s *sampler) elapsed() float64 { return time.Since(s.began).Round(time.Millisecond).Seconds() }

// next waits for the end of the current second, and returns its sample.
func (s *sampler) next(ctx context.Context) second {
	pause.For(ctx, time.Second-time.Since(s.began)%time.Second)

	got := s.deployment.clients.takeAnswers()
	window := load.WindowOf(got.accepted, time.Second)
	sample := second{
		At:       s.elapsed(),
		Accepted: window.Count,
		Refused:  got.refused,
		P50:      milliseconds(window.Quantile(0.5)),
		P99:      milliseconds(window.Quantile(0.99)),
	}
	s.readUsage(&sample)
	sample.Buffers = s.newBuffers(ctx)

	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	visible, err := s.deployment.topic.count(ctx)
	if err == nil {
		s.visible = visible
	}

	s.expected += sample.Accepted
	sample.Backlog = max(s.expected-s.visible, 0)
	sample.BrokerSilent = err != nil
	return sample
}

// readUsage fills in CPU time and memory. A process that is down counts as zero.
func (s *sampler) readUsage(sample *second) {
	d := s.deployment
	sample.PostgresCPU = s.newCPUTime(usage.Tree, d.bench.stack.Postgres().PID())
	sample.BrokerCPU = s.newCPUTime(usage.Process, d.bench.stack.Broker(0).PID())
	sample.ClientsCPU = s.newCPUTime(usage.Process, os.Getpid())

	for i := range d.replicas {
		pid := d.replicas[i].Load().PID()
		sample.ServiceCPU += s.newCPUTime(usage.Process, pid)

		peak, _ := peakMemory(pid)
		sample.PeakMiB = max(sample.PeakMiB, peak)
	}
}

// newCPUTime returns the milliseconds that a process has used since the last sample.
func (s *sampler) newCPUTime(read func(pid int) (time.Duration, error), pid int) int64 {
	total, err := read(pid)
	if err != nil || total < s.cpu[pid] {
		return 0
	}

	used := total - s.cpu[pid]
	s.cpu[pid] = total
	return used.Milliseconds()
}

// newBuffers returns the buffers that PostgreSQL has read since the last sample.
func (s *sampler) newBuffers(ctx context.Context) int64 {
	if s.db == nil {
		return 0
	}

	total, err := readBuffers(ctx, s.db)
	if err != nil {
		s.buffersErr = err
		return 0
	}

	read := total - s.buffers
	s.buffers = total
	return read
}
