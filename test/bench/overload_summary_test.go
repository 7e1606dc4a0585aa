package main

import "testing"

func TestOverloadIsJudgedByMedians(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct {
		summary overloadSummary
		want    string
	}{
		"one bad round": {
			summary: overloadSummary{
				goodputs: []float64{0.7, 0.85, 0.9}, slowdowns: []float64{4, 3, 2}, statuses: []int{201, 429, 503},
			},
		},
		"one lucky throughput": {
			summary: overloadSummary{goodputs: []float64{1.2, 0.84, 0.8}, slowdowns: []float64{2, 2, 2}},
			want:    "sql: 0.84 of the capacity was accepted, less than 0.85",
		},
		"one lucky latency": {
			summary: overloadSummary{goodputs: []float64{1, 1, 1}, slowdowns: []float64{1, 3.1, 3.2}},
			want:    "sql: the p99 of accepted requests is 3.1 times the p99 at capacity, more than 3",
		},
		"a wrong status": {
			summary: overloadSummary{goodputs: []float64{1}, slowdowns: []float64{2}, statuses: []int{201, 500}},
			want:    "sql: answers with status 500",
		},
	} {
		tc.summary.name = "sql"

		got := ""
		if err := tc.summary.check(); err != nil {
			got = err.Error()
		}
		if got != tc.want {
			t.Errorf("%s: got the error %q, want %q", name, got, tc.want)
		}
	}
}
