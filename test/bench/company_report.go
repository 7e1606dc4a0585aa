package main

import (
	"fmt"
	"io"
)

// companyReport has the measurements of the comparison, with their limits.
type companyReport struct {
	rows   []string
	missed int
}

// maxFactor limits a message's cost and time in the large installation, or beside a
// troubled broker, as a multiple of its base.
const maxFactor = 2

// addRatio adds a value that may be at most maxFactor times its base.
func (r *companyReport) addRatio(name string, base, value float64) {
	ratio := value / base
	isMet := base > 0 && ratio <= maxFactor
	r.add(isMet, fmt.Sprintf("| %s | %.1f | %.1f | %.2f | %d |", name, base, value, ratio, maxFactor))
}

func (r *companyReport) addValue(name string, limit, value float64) {
	r.add(value <= limit, fmt.Sprintf("| %s | | %.1f | | %g |", name, value, limit))
}

// addWithoutLimit adds values that are only reported.
func (r *companyReport) addWithoutLimit(name string, small, large float64) {
	r.rows = append(r.rows, fmt.Sprintf("| %s | %.1f | %.1f | | | |", name, small, large))
}

// addTurn adds the defects of a turn, if it has any. With mustAccept, refused requests
// count too, because they would make the messages look cheaper.
func (r *companyReport) addTurn(name string, t *companyTurn, mustAccept bool) {
	if n := t.defects.count(); n > 0 {
		r.addValue(fmt.Sprintf("%s: defects %+v", name, t.defects), 0, float64(n))
	}
	if n := t.refused.count(); n > 0 && mustAccept {
		r.addValue(fmt.Sprintf("%s: refused %s", name, t.refused), 0, float64(n))
	}
}

func (r *companyReport) add(isMet bool, row string) {
	verdict := " ok |"
	if !isMet {
		verdict = " MISS |"
		r.missed++
	}

	r.rows = append(r.rows, row+verdict)
}

// write writes the table as Markdown. It returns an error if a limit was missed.
func (r *companyReport) write(w io.Writer) error {
	fmt.Fprintln(w, "\n| | small | large | ratio | limit | verdict |\n|---|---|---|---|---|---|")
	for _, row := range r.rows {
		fmt.Fprintln(w, row)
	}

	if r.missed > 0 {
		return fmt.Errorf("missed limits: %d", r.missed)
	}
	return nil
}
