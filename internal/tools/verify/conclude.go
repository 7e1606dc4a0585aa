package verify

import (
	"context"
	"math"
	"slices"
	"time"
)

// conclude fills in the report.
func (e *examination) conclude(ctx context.Context) {
	r := e.run
	c := e.checker
	report := e.report

	report.fill(c)
	report.Checked = time.Now().UTC()
	e.listUnproven()
	e.addNotes()
	e.fillSpeed()

	if r.scraper != nil {
		r.scraper.scrape(ctx)
		if _, known := r.scraper.idle(); known {
			report.Suspected = &r.journal.suspectedCopies
		}
	}

	report.Verdict = verdictOf(c.found.total() > 0, len(report.Unproven) > 0)

	if err := e.addHistories(); err != nil {
		e.addNote("the findings have no histories, because the journal could not be read: %v", err)
	}
}

// listUnproven lists everything that could not be judged.
func (e *examination) listUnproven() {
	c := e.checker
	if n := c.unproved.lost; n > 0 {
		e.addUnproven("%d committed transactions were not seen, and not all queues could be read", n)
	}
	if n := c.unproved.ghosts; n > 0 {
		e.addUnproven("%d visible transactions have no row, and not all rows could be read", n)
	}
	if n := c.unproved.answers; n > 0 {
		e.addUnproven("%d answers could not be compared with a row or a message", n)
	}

	var pending, unasked uint64
	c.journal.facts.each(func(_ uint32, f *fact) {
		if f.flags.has(rowPending) {
			pending++
		}
		if f.flags.has(answeredUnknown) && !f.flags.any(rowSeen|answeredCommitted|answeredRejected|askedUnknown|askedGone) {
			unasked++
		}
	})

	if pending > 0 {
		e.addUnproven("%d rows are still pending after %s: their messages may come later",
			pending, e.run.options.Settle)
	}
	if unasked > 0 {
		e.addUnproven("%d transactions were answered \"unknown\", and have no row; "+
			"verify could not get their outcome from the service", unasked)
	}

	for i, k := range c.kinds {
		name := c.plan.kinds[i].Name
		if k.ordered && k.splitKeys > 0 {
			e.addUnproven("kind %s is ordered, and %d of its keys are visible in more than one queue: "+
				"their order cannot be checked", name, k.splitKeys)
		}

		seqsWereRead := e.report.Rows == "database"
		if k.ordered && k.noSeq > 0 && seqsWereRead {
			e.addUnproven("kind %s is ordered, and %d of its rows have no sequence number: their order cannot be checked",
				name, k.noSeq)
		}
	}
}

// addNotes adds notes that are useful, but no violations.
func (e *examination) addNotes() {
	r := e.run
	if e.report.Rows == "get" {
		e.addNote("rows were read with GET, which is slower and trusts the service; use --database-url to read the database")
	}

	if !r.journalComplete || !r.journal.ended {
		e.addNote("the journal ends before the load did, so later answers are unknown")
	}
	for _, name := range r.header.LeftOut {
		e.addNote("kind %s was left out: it needs a template (--payload)", name)
	}

	ordered := slices.ContainsFunc(e.checker.kinds, func(k kindCount) bool { return k.ordered })
	if ordered && r.db == nil {
		e.addNote("order was checked only against the order of answers, " +
			"because the rows' sequence numbers could not be read")
	}

	e.report.Notes = append(e.report.Notes, r.notes...)
}

func (e *examination) fillSpeed() {
	r := e.run
	report := e.report
	seconds := r.journal.elapsed.Seconds()

	report.Load.Seconds = round(seconds, 3)
	report.Load.JournalWhole = r.journalComplete && r.journal.ended
	if seconds > 0 {
		report.Load.PerSecond = round(float64(report.Posted)/seconds, 1)
		report.Load.CPUCores = round(r.cpu.Seconds()/seconds, 3)
	}

	for i, h := range r.latency {
		q := h.quantiles(0.5, 0.95, 0.99, 1)
		k := &report.Kinds[i]
		k.P50 = milliseconds(q[0])
		k.P95 = milliseconds(q[1])
		k.P99 = milliseconds(q[2])
		k.Max = milliseconds(q[3])
	}
}

func milliseconds(d time.Duration) float64 { return round(d.Seconds()*1000, 2) }

func round(v float64, digits int) float64 {
	scale := math.Pow10(digits)
	return math.Round(v*scale) / scale
}
