package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/bench/load"
)

// soakPart is the fraction of a contender's capacity that the soak test uses.
const soakPart = 0.5

// scrapeInterval is the pause between two looks at the metrics.
const scrapeInterval = time.Second

// leakMetrics lists the metrics that would show a leak. In the second half of the
// test, each may grow by a tenth of its mean plus slack, which allows for one
// more request or one more cache.
var leakMetrics = []struct {
	metric string
	slack  float64
}{
	{"go_memstats_heap_alloc_bytes", 8 << 20},
	{"go_memstats_stack_inuse_bytes", 2 << 20},
	{"process_resident_memory_bytes", 32 << 20},
	{"go_goroutines", 20},
	{"process_open_fds", 8},
	{"txsvc_connections", 4},
}

// measureSoak puts a steady load on a contender, and checks that its use of
// memory and other resources does not grow.
func measureSoak(ctx context.Context, o options) error {
	o.Only = cmp.Or(o.Only, "sql")
	b := &bench{options: o, brokerName: devstack.BrokerName(0)}
	defer b.close()

	if err := b.prepare(ctx); err != nil {
		return err
	}

	var failed []error
	for _, c := range b.list {
		if err := b.soak(ctx, c); err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", c.name, err))
		}
	}

	return errors.Join(failed...)
}

func (b *bench) soak(ctx context.Context, c *contender) error {
	closed, err := b.takeTurn(ctx, c, 0, max(b.Warm, b.Cold))
	if err != nil {
		return err
	}
	rate := soakPart * closed.PerSecond
	logf("%s: %.0f/s for %s", c.name, rate, b.Soak)

	watching, stop := context.WithCancel(ctx)
	defer stop()
	watched := make(chan *history, 1)
	go func() { watched <- watchMetrics(watching, "http://"+c.running.Address+"/metrics") }()

	base := c.answered
	scratch := []byte(nil)
	result, err := load.Run(ctx, load.Options{
		Address:     c.running.addresses(),
		Connections: b.Connections * openConnections,
		Rate:        rate,
		Duration:    b.Soak,
		Append: func(request []byte, n int) []byte {
			request, scratch = c.appendRequest(request, scratch, base+n)
			return request
		},
	})

	stop()
	h := <-watched
	if err := errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	c.answered += len(result.Samples)

	all := load.WindowOf(result.Samples, b.Soak)
	fmt.Printf("%s: %d requests in %s, %d failed, p99 %.1f ms\n\n",
		c.name, result.Sent, b.Soak, result.Failed, milliseconds(all.Quantile(.99)))
	err = h.write(os.Stdout)
	if result.Failed > 0 {
		err = errors.Join(err, fmt.Errorf("%d requests failed, the first: %s", result.Failed, result.Reasons[0]))
	}

	return errors.Join(err, b.drain(ctx, c))
}

// history has all values of each metric.
type history struct {
	seen   map[string][]float64
	failed error // the last error while reading the metrics
}

func watchMetrics(ctx context.Context, url string) *history {
	h := &history{seen: make(map[string][]float64)}
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{}}
	defer client.CloseIdleConnections()

	for pause.For(ctx, scrapeInterval) {
		if err := h.scrape(ctx, client, url); err != nil && ctx.Err() == nil {
			h.failed = err
		}
	}

	return h
}

func (h *history) scrape(ctx context.Context, client *http.Client, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}

	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	return h.add(response.Body)
}

// add reads metrics without labels, in the text format of Prometheus.
func (h *history) add(text io.Reader) error {
	lines := bufio.NewScanner(text)
	lines.Buffer(nil, 1<<20)

	for lines.Scan() {
		name, value, _ := strings.Cut(lines.Text(), " ")
		if n, err := strconv.ParseFloat(value, 64); err == nil {
			h.seen[name] = append(h.seen[name], n)
		}
	}

	return lines.Err()
}

// write prints how each metric has changed, and returns an error if one grows
// too much.
func (h *history) write(w io.Writer) error {
	wrong := []error{h.failed}
	fmt.Fprintf(w, "  %-32s%16s%16s%16s\n", "second half", "mean", "grows by", "may")

	for _, g := range leakMetrics {
		values := h.seen[g.metric]
		if len(values) < 4 {
			wrong = append(wrong, fmt.Errorf("%s was seen %d times only", g.metric, len(values)))
			continue
		}

		mean, grows := trend(values[len(values)/2:])
		allowed := g.slack + mean/10
		fmt.Fprintf(w, "  %-32s%16.0f%16.0f%16.0f\n", g.metric, mean, grows, allowed)
		if grows > allowed {
			wrong = append(wrong, fmt.Errorf("%s grows by %.0f in the second half, of %.0f", g.metric, grows, mean))
		}
	}

	return errors.Join(wrong...)
}

// trend returns the mean of the values, and how much they grow from the first
// to the last. The slope is the median of the slopes between all pairs that are
// half of the length apart (Theil and Sen), so that single peaks, such as those
// before a garbage collection, have little influence.
func trend(values []float64) (mean, grows float64) {
	apart := len(values) / 2
	slopes := make([]float64, 0, len(values))
	for i, v := range values {
		mean += v / float64(len(values))
		if i+apart < len(values) {
			slopes = append(slopes, (values[i+apart]-v)/float64(apart))
		}
	}

	slices.Sort(slopes)
	return mean, slopes[len(slopes)/2] * float64(len(values)-1)
}
