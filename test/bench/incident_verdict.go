package main

import (
	"slices"
	"time"
)

// The limits that each cell has to meet.
const (
	catchUpSeconds  = 30
	maxRefusedShare = 0.01
	maxMemoryMiB    = 256

	// After a loss, the service holds a topic at most this long for its
	// consumers to reconnect. The time to catch up begins afterwards.
	groupHoldSeconds = 60
)

const (
	// calmSeconds is the number of normal seconds in a row after which the
	// service counts as caught up.
	calmSeconds = 5
	// backlogJitter is the growth of a backlog that counts as noise, in seconds
	// of traffic.
	backlogJitter = 0.05
	// giveUpFactor is the multiple of its time limit after which a cell ends.
	giveUpFactor = 1.5

	// A normal p99 is at most this multiple of the p99 before the incident. The
	// lower bound, in ms, tolerates a busy machine's jitter. The upper bound
	// keeps a slow lead-in from excusing everything.
	latencyFactor   = 3
	minLatencyLimit = 250
	maxLatencyLimit = 1000
)

// misses names the limits that the cell has missed.
func (c *cell) misses() (names []string) {
	took, caughtUp := c.catchUpTime()
	sum := c.totals()

	for _, limit := range []struct {
		name   string
		missed bool
	}{
		{"catch-up", !caughtUp || took > c.timeLimit()},
		{"refusals", c.MustAccept && sum.refusedShare >= maxRefusedShare},
		{"refusals", c.IsSnapshot && sum.refusedShare > 0},
		{"backlog", c.IsSnapshot && float64(sum.peakBacklog) >= c.Rate},
		{"cost", c.IsSnapshot && c.costGrowth(cpuMicroseconds) > maxCostGrowth},
		{"buffers", c.IsSnapshot && c.costGrowth(buffersRead) > maxCostGrowth},
		{"lost", c.Defects.Lost > 0},
		{"undelivered", c.Defects.Undelivered > 0},
		{"doubled", c.Defects.Doubled > 0},
		{"order", c.Defects.OutOfOrder > 0},
		{"uncommitted", c.Defects.Uncommitted > 0},
		{"missed", c.Defects.Missed > 0},
		{"memory", sum.peakMiB >= maxMemoryMiB},
	} {
		if limit.missed {
			names = append(names, limit.name)
		}
	}
	return names
}

// timeLimit returns the seconds that the service has to catch up. They grow in
// proportion to an outage that is longer than the standard one.
func (c *cell) timeLimit() float64 {
	if c.AwaitsGroup {
		return groupHoldSeconds + catchUpSeconds
	}
	return catchUpSeconds * max(1, c.Outage/standardOutage.Seconds())
}

// catchUpTime returns the seconds from the end of the incident to the sample
// from which on all are normal.
func (c *cell) catchUpTime() (seconds float64, caughtUp bool) {
	calm := 0
	for _, s := range slices.Backward(c.Series) {
		if s.Phase != phaseAfter || !c.isNormal(s) {
			break
		}
		calm++
		seconds = s.At - c.Ended
	}
	return seconds, calm >= calmSeconds
}

// isNormal also looks at the answers, because a service that refuses or holds
// all requests has neither a backlog nor slow answers.
func (c *cell) isNormal(s second) bool {
	isServing := float64(s.Accepted) >= c.Rate/2 && float64(s.Refused.count()) < maxRefusedShare*c.Rate
	isDelivering := !s.BrokerSilent && float64(s.Backlog) < c.Rate

	return isServing && isDelivering && s.P99 <= c.latencyLimit()
}

// latencyLimit returns the highest normal p99, in ms.
func (c *cell) latencyLimit() float64 {
	var before []float64
	for _, s := range c.Series {
		if s.Phase == phaseBefore {
			before = append(before, s.P99)
		}
	}
	if len(before) == 0 {
		return minLatencyLimit
	}

	return min(max(latencyFactor*medianOf(before), minLatencyLimit), maxLatencyLimit)
}

// watched returns the seconds from the end of the incident to the last sample.
func (c *cell) watched() float64 {
	if len(c.Series) == 0 {
		return 0
	}
	return c.Series[len(c.Series)-1].At - c.Ended
}

// isDecided reports whether the clients may stop.
func (c *cell) isDecided(minWatch time.Duration) bool {
	if c.watched() < minWatch.Seconds() {
		return false
	}

	_, caughtUp := c.catchUpTime()
	return caughtUp && !c.isBacklogGrowing() || c.watched() >= giveUpFactor*c.timeLimit()
}

// isBacklogGrowing looks at the last calm seconds. With a few stuck keys, the
// backlog needs longer than those to reach its limit.
func (c *cell) isBacklogGrowing() bool {
	calm := c.Series[len(c.Series)-calmSeconds:]
	last := calm[len(calm)-1].Backlog

	return slices.ContainsFunc(calm, func(s second) bool { return float64(last-s.Backlog) > backlogJitter*c.Rate })
}

// drainsInProportion reports whether the time to catch up has grown at most as
// much as the outage.
func drainsInProportion(short, long *cell) bool {
	shortTime, shortCaughtUp := short.catchUpTime()
	longTime, longCaughtUp := long.catchUpTime()

	return shortCaughtUp && longCaughtUp && longTime*short.Outage <= shortTime*long.Outage
}

// cellTotals sums up the seconds of a cell.
type cellTotals struct {
	endBacklog, peakBacklog int
	peakMiB                 int
	refused                 map[phase]refusals
	refusedShare            float64 // of all requests of the cell
}

func (c *cell) totals() cellTotals {
	sum := cellTotals{refused: map[phase]refusals{}}
	last := second{At: c.Ended + 1, Phase: phaseAfter, Accepted: c.LastAccepted, Refused: c.LastRefused}

	var accepted, refused int
	for _, s := range slices.Concat(c.Series, []second{last}) {
		if s.At <= c.Ended {
			sum.endBacklog = s.Backlog
		}
		sum.peakBacklog = max(sum.peakBacklog, s.Backlog)
		sum.peakMiB = max(sum.peakMiB, s.PeakMiB)

		causes := sum.refused[s.Phase]
		causes.add(s.Refused)
		sum.refused[s.Phase] = causes

		accepted += s.Accepted
		refused += s.Refused.count()
	}

	sum.refusedShare = float64(refused) / float64(max(accepted+refused, 1))
	return sum
}
