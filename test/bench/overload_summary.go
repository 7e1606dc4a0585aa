package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
)

// A run with -overload fails if a contender's median misses one of these limits.
const (
	overloadP99     = 3.0  // p99 of accepted requests, as a multiple of the p99 at capacity
	overloadGoodput = 0.85 // accepted requests per second, as a fraction of the capacity
)

// overloadSummary has the results of all rounds of one contender.
type overloadSummary struct {
	name                string
	goodputs, slowdowns []float64 // relative to the capacity of the same round
	p99s                []float64 // of accepted requests, in ms
	statuses            []int
}

func (s *overloadSummary) add(r *overloadResult) {
	s.goodputs = append(s.goodputs, r.goodput())
	s.slowdowns = append(s.slowdowns, r.slowdown())
	s.p99s = append(s.p99s, milliseconds(r.accepted.Quantile(.99)))
	s.statuses = slices.AppendSeq(s.statuses, maps.Keys(r.result.Status))
}

func (s *overloadSummary) write(w io.Writer) {
	fmt.Fprintf(w, "%s, medians of %d rounds: %.2f of the capacity (%.2f to %.2f), ",
		s.name, len(s.goodputs), medianOf(s.goodputs), slices.Min(s.goodputs), slices.Max(s.goodputs))
	fmt.Fprintf(w, "and a p99 of %.0f ms, or %.1f times that at capacity (%.1f to %.1f)\n\n",
		medianOf(s.p99s), medianOf(s.slowdowns), slices.Min(s.slowdowns), slices.Max(s.slowdowns))
}

// check returns an error for each limit that a median misses, and for each wrong
// status in any round.
func (s *overloadSummary) check() error {
	var wrong []error
	if slowdown := medianOf(s.slowdowns); slowdown > overloadP99 {
		wrong = append(wrong, fmt.Errorf(
			"%s: the p99 of accepted requests is %.1f times the p99 at capacity, more than %.0f",
			s.name, slowdown, overloadP99))
	}
	if goodput := medianOf(s.goodputs); goodput < overloadGoodput {
		wrong = append(wrong, fmt.Errorf("%s: %.2f of the capacity was accepted, less than %.2f",
			s.name, goodput, overloadGoodput))
	}

	for _, status := range s.statuses {
		if status/100 != 2 && status != http.StatusTooManyRequests && status != http.StatusServiceUnavailable {
			wrong = append(wrong, fmt.Errorf("%s: answers with status %d", s.name, status))
		}
	}

	return errors.Join(wrong...)
}
