package main

import (
	"slices"
	"testing"
)

func TestCostBesideSnapshot(t *testing.T) {
	seconds := func(n int, p phase, cpu, buffers int64) []second {
		return slices.Repeat([]second{{Phase: p, Accepted: 1000, PostgresCPU: cpu, Buffers: 1000 * buffers}}, n)
	}

	for _, tc := range []struct {
		lastCPU, lastBuffers int64
		wantMisses           []string
	}{
		{300, 60, nil},
		{301, 60, []string{"cost"}},
		{300, 61, []string{"buffers"}},
	} {
		c := cell{IsSnapshot: true, Rate: 1000, Series: slices.Concat(
			seconds(60, phaseBefore, 200, 40),
			seconds(60, phaseDuring, 250, 50),
			seconds(60, phaseDuring, tc.lastCPU, tc.lastBuffers),
			seconds(1, phaseDuring, 900, 900),
			seconds(60, phaseAfter, 900, 900))}

		if got, want := c.costsByMinute(cpuMicroseconds), []float64{200, 250, float64(tc.lastCPU)}; !slices.Equal(got, want) {
			t.Errorf("got the costs %v, want %v", got, want)
		}

		got := slices.DeleteFunc(c.misses(), func(name string) bool { return name != "cost" && name != "buffers" })
		if !slices.Equal(got, tc.wantMisses) {
			t.Errorf("with %d µs and %d buffers: got the misses %q, want %q", tc.lastCPU, tc.lastBuffers, got, tc.wantMisses)
		}
	}
}
