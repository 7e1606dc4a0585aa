package main

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
)

// comparisons are the pairs of contenders that docs/benchmark.md compares.
var comparisons = [][2]string{
	{"sql", "noid"},
	{"tuned", "java"},
	{"sql", "tuned"},
	{"batch", "tuned"},
	{"outbox", "tuned"},
	{"outbatch", "tuned"},
	{"ordered", "sql"},
	{"outbox", "plain"},
	{"go", "strict"},
}

// ratio summarizes the quotients of two measurements within each round.
type ratio struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

// ratioOf divides each value by the divisor of its round. A divisor of 0 gives
// 0, because the CPU time of a short turn can be too small to be measured.
func ratioOf(values, divisors []float64) ratio {
	all := make([]float64, len(values))
	for i, value := range values {
		if divisors[i] > 0 {
			all[i] = value / divisors[i]
		}
	}

	return ratio{Median: medianOf(all), Min: slices.Min(all), Max: slices.Max(all)}
}

func (r ratio) String() string {
	return fmt.Sprintf("%.2f (%.2f–%.2f)", r.Median, r.Min, r.Max)
}

// quotients compare a contender with another program.
type quotients struct {
	PerSecond ratio `json:"per_second"`
	Service   ratio `json:"service_us"`
	Postgres  ratio `json:"postgres_us"`
	WAL       ratio `json:"wal_bytes"`
	P50       ratio `json:"p50_ms"`
	P99       ratio `json:"p99_ms"`
}

// quotientsOf compares turns with those of another program, in the order of the
// rounds. It returns nil unless both have the same number of turns.
func quotientsOf(turns, others []turn) *quotients {
	if len(turns) == 0 || len(others) != len(turns) {
		return nil
	}

	of := func(value func(turn) float64) ratio {
		return ratioOf(valuesOf(turns, value), valuesOf(others, value))
	}

	return &quotients{
		PerSecond: of(turn.perSecond),
		Service:   of(func(t turn) float64 { return t.Service }),
		Postgres:  of(func(t turn) float64 { return t.Postgres }),
		WAL:       of(func(t turn) float64 { return t.WAL }),
		P50:       of(func(t turn) float64 { return t.P50 }),
		P99:       of(func(t turn) float64 { return t.P99 }),
	}
}

// comparison is one line of a table of ratios.
type comparison struct {
	Name      string     `json:"name"`
	Quotients *quotients `json:"quotients"` // nil: one side was not measured
}

// compare returns the comparisons of the contenders in the turns that pick returns.
func compare(list []*contender, pick func(*contender) []turn) (all []comparison) {
	turns := make(map[string][]turn)
	for _, c := range list {
		turns[c.name] = pick(c)
	}

	for _, pair := range comparisons {
		all = append(all, comparison{pair[0] + " / " + pair[1], quotientsOf(turns[pair[0]], turns[pair[1]])})
	}

	return all
}

// writeRatios writes a table of the lines that have quotients, if there are any.
func writeRatios(b *strings.Builder, title string, lines []comparison) {
	lines = slices.DeleteFunc(slices.Clone(lines), func(c comparison) bool { return c.Quotients == nil })
	if len(lines) == 0 {
		return
	}

	fmt.Fprintf(b, "\nClosed loop, %s: median and range of the quotients within each round\n\n", title)

	w := tabwriter.NewWriter(b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "\tper second\tservice µs\tPostgreSQL\tWAL B\tp50\tp99\t")
	for _, line := range lines {
		q := line.Quotients
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t\n",
			line.Name, q.PerSecond, q.Service, q.Postgres, q.WAL, q.P50, q.P99)
	}
	_ = w.Flush()
}
