package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/bench/load"
)

// measureOverload sends a contender several times the load of its capacity, and
// compares its throughput and latency with those at capacity.
func measureOverload(ctx context.Context, o options) error {
	o.Only = cmp.Or(o.Only, "sql")
	b := &bench{options: o, brokerName: devstack.BrokerName(0)}
	defer b.close()

	if err := b.prepare(ctx); err != nil {
		return err
	}
	fmt.Printf("%s\n\n", b.machine(ctx))

	var failed []error
	for _, c := range b.list {
		summary, err := b.overloadInRounds(ctx, c)
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		summary.write(os.Stdout)
		failed = append(failed, summary.check())
	}

	return errors.Join(failed...)
}

// overloadInRounds measures the capacity again in each round, because the speed
// of a shared machine drifts by more than the limits allow.
func (b *bench) overloadInRounds(ctx context.Context, c *contender) (*overloadSummary, error) {
	if _, err := b.takeTurn(ctx, c, 0, max(b.Warm, b.Cold)); err != nil {
		return nil, err
	}

	summary := &overloadSummary{name: c.name}
	for range max(b.Rounds, 1) {
		r, err := b.overload(ctx, c)
		if err != nil {
			return nil, err
		}
		r.write(os.Stdout)
		summary.add(r)
	}

	return summary, nil
}

// overloadResult has the results of one round.
type overloadResult struct {
	name              string
	capacity          float64 // requests per second in the closed loop
	capacityP99       float64 // p99 in the closed loop, in ms
	times             float64 // the load as a multiple of the capacity
	result            *load.Result
	accepted, refused load.Window // latencies count from when the requests were due
	probes            load.Window // GET requests on other connections at the same time
	failed            int         // failed probes

	service, postgres, broker, generator, took time.Duration // CPU times, and the length of the measurement
}

func (b *bench) overload(ctx context.Context, c *contender) (*overloadResult, error) {
	closed, err := b.takeTurn(ctx, c, 0, b.Warm)
	if err != nil {
		return nil, err
	}

	logf("%s: capacity %.0f/s with a p99 of %.1f ms; now %.0f times the capacity for %s",
		c.name, closed.PerSecond, closed.P99, b.Overload, b.Duration)
	r := &overloadResult{name: c.name, capacity: closed.PerSecond, capacityP99: closed.P99, times: b.Overload}

	before, err := b.use(ctx, c.running)
	if err != nil {
		return nil, err
	}

	probing, stop := context.WithCancel(ctx)
	defer stop()
	probed := make(chan struct{})
	go func() {
		defer close(probed)
		r.probe(probing, c)
	}()

	base := c.answered
	scratch := []byte(nil)
	r.result, err = load.Run(ctx, load.Options{
		Address:     c.running.addresses(),
		Connections: b.OverloadConnections,
		Rate:        b.Overload * closed.PerSecond,
		Drop:        true,
		Duration:    b.Duration,
		Append: func(request []byte, n int) []byte {
			request, scratch = c.appendRequest(request, scratch, base+n)
			return request
		},
	})

	after, useErr := b.use(ctx, c.running)
	r.service = after.service - before.service
	r.postgres = after.postgres - before.postgres
	r.broker = after.broker - before.broker
	r.generator = after.generator - before.generator
	r.took = after.at.Sub(before.at)

	stop()
	<-probed
	if err := errors.Join(err, useErr, ctx.Err()); err != nil {
		return nil, err
	}

	c.answered += len(r.result.Samples)
	r.accepted = r.result.Between(r.result.Begin, r.result.Begin.Add(b.Duration))
	r.refused = load.WindowOf(r.result.Refused, b.Duration)
	return r, b.drain(ctx, c)
}

// probe sends GET requests during the load, like monitoring and other clients do.
func (r *overloadResult) probe(ctx context.Context, c *contender) {
	begin := time.Now()
	samples := []load.Sample(nil)
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{}}
	defer client.CloseIdleConnections()

	for i := 0; pause.For(ctx, 50*time.Millisecond); i++ {
		path := "/healthz"
		want := http.StatusOK
		if i%2 == 1 {
			path = "/v1/transactions/none"
			want = http.StatusNotFound
		}

		start := time.Now()
		status, err := get(ctx, client, "http://"+c.running.Address+path, c.apiKey)
		if ctx.Err() == nil && (err != nil || status != want) {
			r.failed++
			continue
		}
		samples = append(samples, load.Sample{Latency: uint32(time.Since(start).Microseconds())})
	}

	r.probes = load.WindowOf(samples, time.Since(begin))
}

func get(ctx context.Context, client *http.Client, url, apiKey string) (status int, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return 0, err
	}
	request.Header.Set("Authorization", "Bearer "+apiKey)

	response, err := client.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()

	_, err = io.Copy(io.Discard, response.Body)
	return response.StatusCode, err
}

func (r *overloadResult) cores(used time.Duration) float64 { return used.Seconds() / r.took.Seconds() }
func (r *overloadResult) goodput() float64                 { return r.accepted.PerSecond() / r.capacity }
func (r *overloadResult) slowdown() float64 {
	return milliseconds(r.accepted.Quantile(.99)) / r.capacityP99
}

func (r *overloadResult) write(w io.Writer) {
	var statuses []string
	for _, status := range slices.Sorted(maps.Keys(r.result.Status)) {
		statuses = append(statuses, fmt.Sprintf("%d × %d", r.result.Status[status], status))
	}

	answered := 0
	for _, n := range r.result.Status {
		answered += n
	}

	ms := milliseconds
	fmt.Fprintf(w, `%s at %.0f times its capacity of %.0f/s, for %s

  offered             %9.0f/s, of which %.0f/s were sent
  accepted            %9.0f/s, %.2f of the capacity
  p99 at capacity     %9.1f ms
  accepted            %9.1f ms p50, %.1f p99, %.1f p99.9: %.1f times the p99 at capacity
  refused             %9.1f ms p50, %.1f p99
  GET, other clients  %9.1f ms p50, %.1f p99, %d failed
  answers             %s; %d requests without an answer
  processors          %9.2f for the service, %.2f PostgreSQL, %.2f the broker, %.2f the generator

`,
		r.name, r.times, r.capacity, r.accepted.Elapsed,
		r.times*r.capacity, float64(r.result.Sent)/r.accepted.Elapsed.Seconds(),
		r.accepted.PerSecond(), r.goodput(),
		r.capacityP99,
		ms(r.accepted.Quantile(.5)), ms(r.accepted.Quantile(.99)), ms(r.accepted.Quantile(.999)), r.slowdown(),
		ms(r.refused.Quantile(.5)), ms(r.refused.Quantile(.99)),
		ms(r.probes.Quantile(.5)), ms(r.probes.Quantile(.99)), r.failed,
		strings.Join(statuses, ", "), r.result.Sent-answered,
		r.cores(r.service), r.cores(r.postgres), r.cores(r.broker), r.cores(r.generator))
}
