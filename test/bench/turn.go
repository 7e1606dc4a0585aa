package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/txsvc/txsvc/test/bench/load"
)

// turn is one measurement of one contender. CPU times and WAL bytes are per
// transaction, that is, per 2xx answer.
type turn struct {
	// Fraction of the contender's throughput in the closed loop; 0: this is the
	// closed loop.
	Part      float64 `json:"part,omitempty"`
	Rate      float64 `json:"rate,omitempty"` // requests per second in an open loop
	Seconds   float64 `json:"seconds"`
	PerSecond float64 `json:"per_second"`
	P50       float64 `json:"p50_ms"`
	P99       float64 `json:"p99_ms"`
	P999      float64 `json:"p999_ms"`
	Service   float64 `json:"service_us"` // CPU time of the contender's process
	Postgres  float64 `json:"postgres_us"`
	Broker    float64 `json:"broker_us"` // including its name server
	Generator float64 `json:"generator_us"`
	WAL       float64 `json:"wal_bytes"`
	PeakMiB   int     `json:"peak_mib"` // resident memory of the contender's process
	// Messages of answered transactions that were not visible yet at the end of
	// the measurement.
	Behind      int      `json:"behind"`
	DrainedMS   float64  `json:"drain_ms"` // how long after the last answer all messages were visible
	Errors      int      `json:"errors"`
	FirstErrors []string `json:"first_errors,omitempty"`
}

// grace is how much longer the load lasts than the measurement, so that all
// connections are busy until the end.
const grace = 200 * time.Millisecond

// openConnections is how many times more connections an open loop may use than
// a closed one. With more connections, requests wait in the server instead of
// the load generator. Both waits count as latency.
const openConnections = 4

// takeTurn measures a contender. It starts the contender if it is not running.
func (b *bench) takeTurn(ctx context.Context, c *contender, rate float64, warm time.Duration) (t turn, err error) {
	// After a checkpoint, PostgreSQL writes full pages again. The warm-up
	// already touches most of them, so they are not part of the measurement,
	// and no contender has to write pages that another one left.
	if _, err := b.db.Exec(ctx, "checkpoint"); err != nil {
		return t, fmt.Errorf("checkpoint: %w", err)
	}

	b.brokerName = b.brokerOf(c)
	if err := b.attach(ctx, c); err != nil {
		return t, err
	}

	return b.measure(ctx, c, c.running, rate, warm)
}

func (b *bench) measure(
	ctx context.Context, c *contender, p *process, rate float64, warm time.Duration,
) (t turn, err error) {
	connections := b.Connections
	if rate > 0 {
		connections *= openConnections
	}

	answers := b.kept.empty()
	base := c.answered
	scratch := []byte(nil)

	watched := b.watch(ctx, c, p, warm)
	profiling := make(chan error, 1)
	if p.profiles == "" || rate > 0 {
		profiling <- nil
	} else {
		go func() { profiling <- b.profile(ctx, p, warm) }()
	}

	result, err := load.Run(ctx, load.Options{
		Address:     p.addresses(),
		Connections: connections,
		Rate:        rate,
		Duration:    warm + b.Duration + grace,
		Append: func(request []byte, n int) []byte {
			request, scratch = c.appendRequest(request, scratch, base+n)
			return request
		},
		Answer: func(status int, body []byte) {
			if c.kind != "" && status/100 == 2 {
				answers.add(body)
			}
		},
	})
	last := time.Now()

	span := <-watched
	if err := errors.Join(err, span.err, <-profiling, ctx.Err()); err != nil {
		return t, err
	}
	c.answered += len(result.Samples)

	t, err = b.evaluate(c, rate, result, &span)
	if err != nil {
		return t, err
	}
	t.PeakMiB, err = peakMemory(p.PID())
	if err != nil {
		return t, err
	}

	if err := answers.each(b.audit.Answered); err != nil {
		return t, err
	}

	if c.topic != "" {
		err = b.drain(ctx, c)
		t.DrainedMS = milliseconds(time.Since(last))
	}

	return t, err
}

func (b *bench) evaluate(c *contender, rate float64, result *load.Result, s *span) (t turn, err error) {
	w := result.Between(s.begin.at, s.end.at)
	if w.Count == 0 {
		return t, fmt.Errorf("no request was answered well: %v", result.Reasons)
	}

	latency := w
	if rate > 0 {
		latency = result.DueBetween(s.begin.at, s.end.at)
	}

	us := func(of func(*use) time.Duration) float64 {
		return float64((of(&s.end) - of(&s.begin)).Microseconds()) / float64(w.Count)
	}
	t = turn{
		Rate:        rate,
		Seconds:     w.Elapsed.Seconds(),
		PerSecond:   w.PerSecond(),
		P50:         milliseconds(latency.Quantile(.5)),
		P99:         milliseconds(latency.Quantile(.99)),
		P999:        milliseconds(latency.Quantile(.999)),
		Service:     us(func(u *use) time.Duration { return u.service }),
		Postgres:    us(func(u *use) time.Duration { return u.postgres }),
		Broker:      us(func(u *use) time.Duration { return u.broker }),
		Generator:   us(func(u *use) time.Duration { return u.generator }),
		WAL:         float64(s.end.wal-s.begin.wal) / float64(w.Count),
		Errors:      result.Failed,
		FirstErrors: result.Reasons,
	}

	if c.topic != "" {
		// c.answered also counts the answers that arrived after the measurement
		// ended, so subtract them.
		after := result.Between(s.end.at, s.end.at.Add(time.Hour)).Count
		t.Behind = max(0, c.answered-after-s.visible)
	}

	return t, nil
}

func (t turn) perSecond() float64 { return t.PerSecond }

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// answerBuffer stores the bodies of answers, which are decoded after the measurement.
type answerBuffer struct {
	text []byte
	ends []int
}

func (k *answerBuffer) empty() *answerBuffer {
	k.text = k.text[:0]
	k.ends = k.ends[:0]
	return k
}

func (k *answerBuffer) add(body []byte) {
	k.text = append(k.text, body...)
	k.ends = append(k.ends, len(k.text))
}

func (k *answerBuffer) each(handle func(body []byte) error) error {
	from := 0
	for _, to := range k.ends {
		if err := handle(k.text[from:to]); err != nil {
			return err
		}
		from = to
	}
	return nil
}
