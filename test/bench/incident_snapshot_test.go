package main

import (
	"slices"
	"testing"
)

func TestCostBesideSnapshot(t *testing.T) {
	for lastCPU, wantMiss := range map[int64]bool{300: false, 301: true} {
		seconds := func(n int, p phase, cpu int64) []second {
			return slices.Repeat([]second{{Phase: p, Accepted: 1000, PostgresCPU: cpu}}, n)
		}
		c := cell{IsSnapshot: true, Rate: 1000, Series: slices.Concat(
			seconds(3, phaseBefore, 900), seconds(60, phaseDuring, 200), seconds(60, phaseDuring, lastCPU),
			seconds(1, phaseDuring, 900), seconds(60, phaseAfter, 900))}

		if got, want := c.costsByMinute(), []float64{200, float64(lastCPU)}; !slices.Equal(got, want) {
			t.Errorf("got the costs %v, want %v", got, want)
		}
		if got := slices.Contains(c.misses(), "cost"); got != wantMiss {
			t.Errorf("with %d µs: got a miss: %t, want %t", lastCPU, got, wantMiss)
		}
	}
}
