package main

import (
	"strings"
	"testing"
	"time"
)

// cellBehind returns a cell at 100 requests per second. After its incident it
// has a backlog for some seconds, and then normal seconds.
func cellBehind(behind, normal int) *cell {
	c := &cell{Way: "outbox", Incident: "outage", Outage: 60, MustAccept: true, Rate: 100, Began: 3, Ended: 5}
	add := func(seconds int, p phase, backlog int) {
		for range seconds {
			at := float64(len(c.Series) + 1)
			c.Series = append(c.Series, second{At: at, Phase: p, Backlog: backlog, Accepted: 100, P99: 10, PeakMiB: 255})
		}
	}

	add(3, phaseBefore, 0)
	add(2, phaseDuring, 200)
	add(behind, phaseAfter, 100)
	add(normal, phaseAfter, 50)
	return c
}

func TestIncidentVerdict(t *testing.T) {
	const during, calm = 4, 37 // indexes of seconds
	slowLeadIn := func(before, after float64) func(*cell) {
		return func(c *cell) {
			c.Series[0].P99 = before
			c.Series[1].P99 = before
			c.Series[calm].P99 = after
		}
	}

	for _, tt := range []struct {
		name   string
		change func(*cell)
		want   string
	}{
		{"just in time", func(*cell) {}, ""},
		{"a second late", func(c *cell) { *c = *cellBehind(30, 5) }, "catch-up"},
		{"calm too briefly", func(c *cell) { *c = *cellBehind(1, 4) }, "catch-up"},
		{"long outage", func(c *cell) { *c = *cellBehind(299, 5); c.Outage = 600 }, ""},
		{"late after a long outage", func(c *cell) { *c = *cellBehind(300, 5); c.Outage = 600 }, "catch-up"},
		{"relapse", func(c *cell) { *c = *cellBehind(1, 50); c.Series[calm].Backlog = 100 }, "catch-up"},
		{"slow answers", func(c *cell) { c.Series[calm].P99 = 251 }, "catch-up"},
		{"slow before too", slowLeadIn(200, 600), ""},
		{"very slow before too", slowLeadIn(900, 1001), "catch-up"},
		{"no answers", func(c *cell) { c.Series[calm].Accepted = 0 }, "catch-up"},
		{"still refusing", func(c *cell) { c.Series[calm].Refused = refusals{"503": 1} }, "catch-up"},
		{"silent broker", func(c *cell) { c.Series[calm].BrokerSilent = true }, "catch-up"},
		{"few refusals", func(c *cell) { c.Series[during].Refused = refusals{"503": 39} }, ""},
		{"many refusals", func(c *cell) { c.Series[during].Refused = refusals{"503": 40} }, "refusals"},
		{"late timeouts", func(c *cell) { c.LastRefused = refusals{"timeout": 40} }, "refusals"},
		{"may refuse", func(c *cell) { c.Series[during].Refused = refusals{"503": 99}; c.MustAccept = false }, ""},
		{"memory", func(c *cell) { c.Series[during].PeakMiB = 256 }, "memory"},
		{"defects", func(c *cell) { c.Defects = defects{1, 1, 1, 1, 1, 0} }, "lost undelivered doubled order uncommitted"},
		{"the group skips", func(c *cell) { c.Defects.Missed = 1 }, "missed"},
		{"held for the group", func(c *cell) { *c = *cellBehind(89, 5); c.AwaitsGroup = true }, ""},
		{"late after the hold", func(c *cell) { *c = *cellBehind(90, 5); c.AwaitsGroup = true }, "catch-up"},
	} {
		c := cellBehind(29, 5)
		tt.change(c)

		if got := strings.Join(c.misses(), " "); got != tt.want {
			t.Errorf("%s: got misses %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestIncidentCellEnds(t *testing.T) {
	growing := cellBehind(0, 5)
	growing.Series[9].Backlog = 60

	for _, tt := range []struct {
		name  string
		cell  *cell
		watch time.Duration
		want  bool
	}{
		{"four calm seconds", cellBehind(2, 4), 0, false},
		{"five calm seconds", cellBehind(2, 5), 0, true},
		{"small but growing backlog", growing, 0, false},
		{"longer watch", cellBehind(2, 5), 8 * time.Second, false},
		{"behind for 44 s", cellBehind(44, 0), 0, false},
		{"behind for 45 s", cellBehind(45, 0), 0, true},
	} {
		if got := tt.cell.isDecided(tt.watch); got != tt.want {
			t.Errorf("%s: got %t, want %t", tt.name, got, tt.want)
		}
	}
}
