package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

// reportIncidents prints saved cells. A later cell replaces an earlier one with
// the same title, so that single cells can be measured again.
func reportIncidents(o options) error {
	ways, incidents, err := o.Incidents.chosen()
	if err != nil {
		return err
	}

	var saved []cell
	for _, file := range splitNames(o.Incidents.report) {
		more, err := readCells(file)
		if err != nil {
			return err
		}
		saved = append(saved, more...)
	}

	var cells []cell
	for _, w := range ways {
		for _, i := range incidents {
			cells = append(cells, latestCells(saved, w, i)...)
		}
	}

	if o.Incidents.verbose {
		for _, c := range cells {
			fmt.Println(c.seriesHeader())
			for _, s := range c.Series {
				fmt.Println(c.seriesLine(s))
			}
			fmt.Println(c.summary())
		}
	}

	return writeIncidents(os.Stdout, cells, o.SVG)
}

// latestCells returns the last cell of a way and incident for each length of outage.
func latestCells(saved []cell, w way, i incident) (cells []cell) {
	for _, c := range saved {
		if c.Way == w.name && c.Incident == i.name {
			cells = slices.DeleteFunc(cells, func(earlier cell) bool { return earlier.title() == c.title() })
			cells = append(cells, c)
		}
	}
	return cells
}

// writeIncidents writes the table as Markdown, and the plot if it has a file.
// It returns an error if a limit was missed.
func writeIncidents(w io.Writer, cells []cell, plotFile string) error {
	if len(cells) == 0 {
		return errors.New("there are no cells to report")
	}

	fmt.Fprintln(w, "\n| way | incident | per second | backlog at its end | peak | caught up after | "+
		"refused | during | after | lost / doubled / out of order | "+
		"missed by the group | repeats | MiB | verdict |")
	fmt.Fprintln(w, strings.Repeat("|---", 14)+"|")

	missed := 0
	for _, c := range cells {
		fmt.Fprintln(w, c.tableRow())
		missed += len(c.misses())
	}
	missed += writeProportions(w, cells)

	if plotFile != "" {
		if err := os.WriteFile(plotFile, []byte(plotBacklogs(cells)), 0o600); err != nil {
			return fmt.Errorf("writing the plot: %w", err)
		}
	}
	if missed > 0 {
		return fmt.Errorf("missed limits: %d", missed)
	}
	return nil
}

// writeProportions compares each outage with the one that is ten times as long.
func writeProportions(w io.Writer, cells []cell) (missed int) {
	for _, short := range cells {
		for _, long := range cells {
			if short.Way != long.Way || short.Incident != long.Incident || short.Outage == 0 || long.Outage != 10*short.Outage {
				continue
			}

			verdict := "ok"
			if !drainsInProportion(&short, &long) {
				verdict = "MISS"
				missed++
			}
			fmt.Fprintf(w, "\n%s: caught up after %s; ten times the outage: %s; %s\n",
				short.title(), short.catchUpText(), long.catchUpText(), verdict)
		}
	}
	return missed
}

func (c *cell) title() string { return c.Way + ", " + c.incidentText() }

func (c *cell) incidentText() string {
	if c.Outage == 0 {
		return c.Incident
	}
	return fmt.Sprintf("%s %g s", c.Incident, c.Outage)
}

func (c *cell) catchUpText() string {
	if took, caughtUp := c.catchUpTime(); caughtUp {
		return fmt.Sprintf("%.1f s", took)
	}
	return fmt.Sprintf("not in %.0f s", c.watched())
}

func (c *cell) verdictText() string {
	if misses := c.misses(); len(misses) > 0 {
		return "MISS: " + strings.Join(misses, ", ")
	}
	return "ok"
}

func (c *cell) tableRow() string {
	sum := c.totals()
	number := func(n int) string { return thousands(float64(n)) }

	return fmt.Sprintf("| %s | %s | %s | %s | %s | %s | %.2f %% | %s | %s | %d / %d / %d | %d | %s | %d | %s |",
		c.Way, c.incidentText(), thousands(c.Rate), number(sum.endBacklog), number(sum.peakBacklog), c.catchUpText(),
		100*sum.refusedShare, number(sum.refused[phaseDuring].count()), number(sum.refused[phaseAfter].count()),
		c.Defects.Lost, c.Defects.Doubled, c.Defects.OutOfOrder, c.Defects.Missed, number(c.Repeats),
		sum.peakMiB, c.verdictText())
}

func (c *cell) summary() string {
	sum := c.totals()

	var text strings.Builder
	fmt.Fprintf(&text, "%s: %s\n", c.title(), c.verdictText())
	fmt.Fprintf(&text, "  %.0f of %.0f per second; down %.1f s; backlog %d at the end, peak %d; caught up: %s; %d MiB\n",
		c.Rate, c.Capacity, c.Ended-c.Began, sum.endBacklog, sum.peakBacklog, c.catchUpText(), sum.peakMiB)
	fmt.Fprintf(&text, "  refused %.2f %%; before: %s; during: %s; after: %s\n",
		100*sum.refusedShare, sum.refused[phaseBefore], sum.refused[phaseDuring], sum.refused[phaseAfter])
	if c.IsSnapshot {
		fmt.Fprintf(&text, "  µs of PostgreSQL's CPU per message, before and by minute: %.0f; last to before: %.2f\n",
			c.costsByMinute(cpuMicroseconds), c.costGrowth(cpuMicroseconds))
		fmt.Fprintf(&text, "  buffers per message, before and by minute: %.0f; last to before: %.2f\n",
			c.costsByMinute(buffersRead), c.costGrowth(buffersRead))
	}
	if !c.IsSnapshot {
		fmt.Fprintf(&text, "  the consumer group missed %d, and got %d repeats\n", c.Defects.Missed, c.Repeats)
	}
	fmt.Fprintf(&text, "  lost %d, undelivered %d, doubled %d, out of order %d, uncommitted %d; %s",
		c.Defects.Lost, c.Defects.Undelivered, c.Defects.Doubled, c.Defects.OutOfOrder, c.Defects.Uncommitted, c.Log)

	return text.String()
}

func (c *cell) seriesHeader() string {
	return fmt.Sprintf("%s, from %s UTC (CPU in ms; * is not normal)\n", c.title(), c.Started.Format("15:04:05")) +
		"   s phase    backlog accepted  p50 ms  p99 ms service postgres broker clients  MiB  refused"
}

func (c *cell) seriesLine(s second) string {
	mark := "*"
	if c.isNormal(s) {
		mark = " "
	}

	return fmt.Sprintf("%4.0f %-6s %s %7d %8d %7.1f %7.1f %7d %8d %6d %7d %4d  %s",
		s.At, s.Phase, mark, s.Backlog, s.Accepted, s.P50, s.P99,
		s.ServiceCPU, s.PostgresCPU, s.BrokerCPU, s.ClientsCPU, s.PeakMiB, s.Refused)
}
