package tally

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Activity is what all replicas have done in a span of time.
type Activity struct {
	Total   Period
	Steps   []Period // of equal length, oldest first; the last one is not over yet
	Backlog *Backlog // the latest count; nil: there is none yet
}

// Period has the sums of the tallies in a part of a span.
type Period struct {
	From            time.Time
	Committed, Sent int64
	Refused, Failed map[string]int64 // by reason
	Waiting         int64            // the most messages that waited at once
	Oldest          time.Duration    // the highest age of a waiting message

	visible [len(visibleBounds)]int64
}

// Add adds a count of Tally.Take. It ignores names that it does not know,
// because they come from stored rows.
func (p *Period) Add(name string, n int64) {
	if p.Refused == nil {
		p.Refused = make(map[string]int64)
		p.Failed = make(map[string]int64)
	}

	_, rest, _ := strings.Cut(name, ":")
	switch strings.TrimSuffix(name, rest) {
	case tallyCommitted:
		p.Committed += n
	case tallySent:
		p.Sent += n
	case tallyRefused:
		p.Refused[rest] += n
	case tallyFailed:
		p.Failed[rest] += n
	case tallyVisible:
		if bound, err := strconv.ParseInt(rest, 10, 64); err == nil {
			i, _ := slices.BinarySearch(visibleBounds[:len(visibleBounds)-1], bound)
			p.visible[i] += n
		}
	}
}

// RecordBacklog raises Waiting and Oldest to at least these values.
func (p *Period) RecordBacklog(n int64, oldest time.Duration) {
	p.Waiting = max(p.Waiting, n)
	p.Oldest = max(p.Oldest, oldest)
}

// Visible returns the number of messages that became visible.
func (p *Period) Visible() (n int64) {
	for _, count := range p.visible {
		n += count
	}
	return n
}

// VisibleQuantile estimates the time from commit to visible that this share of
// the messages did not exceed. It assumes that the times of a bucket are spread
// evenly. Without messages it returns 0.
func (p *Period) VisibleQuantile(share float64) time.Duration {
	rank := share * float64(p.Visible())
	lower := 0.0
	for i, count := range p.visible {
		n := float64(count)
		upper := float64(visibleBounds[i])
		if n > 0 && rank <= n {
			return time.Duration((lower + (upper-lower)*rank/n) * float64(time.Millisecond))
		}
		rank -= n
		lower = upper
	}
	return 0
}
