package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// figureColumns describes the figures of a turn. A baseline below the floor counts as
// the floor, because chance alone can double such a small value.
var figureColumns = [...]struct {
	name  string
	floor float64
}{
	{"statements", 1},
	{"buffers", 10},
	{"broker calls", 0.5},
	{"ms of CPU", 0.2},
	{"ms to the consumer", 20},
	{"s to drain", 1},
}

// figures are the costs of a turn, in the order of figureColumns. All but the last are
// per message. A figure that the turn does not measure is 0.
type figures [len(figureColumns)]float64

func figuresOf(cost work, wait, drain time.Duration) figures {
	return figures{cost.statements, cost.buffers, cost.calls, cost.cpu, milliseconds(wait), drain.Seconds()}
}

func (f figures) String() string {
	var parts []string
	for i, value := range f {
		if value > 0 {
			parts = append(parts, fmt.Sprintf("%.2f %s", value, figureColumns[i].name))
		}
	}
	if parts == nil {
		return "no figures"
	}

	return strings.Join(parts, ", ")
}

// trialResult has the turns of one version in one round.
type trialResult struct {
	turns []*surroundTurn
	err   error // why the trial is incomplete
}

func (r trialResult) faults() (faults []string) {
	for _, t := range r.turns {
		if t.defects.count() > 0 {
			faults = append(faults, fmt.Sprintf("%s: %+v", t.name, t.defects))
		}
		if refused := t.refused.count(); refused > 0 {
			requests := refused + len(t.accepted)
			faults = append(faults, fmt.Sprintf("%s: refused %d of %d requests: %s", t.name, refused, requests, t.refused))
		}
	}
	if r.err != nil {
		faults = append(faults, fmt.Sprintf("incomplete: %v", r.err))
	}

	return faults
}

// figurePair is a figure of both versions in the same round.
type figurePair struct {
	baseline, candidate float64
	ratio               float64 // 0: a version lacks the figure
}

// verdictRow compares one turn. Each figure is that of the round with its lowest ratio.
type verdictRow struct {
	turn                string
	rounds              int
	baseline, candidate int // messages at the consumer, in the first round
	pairs               [len(figureColumns)]figurePair
}

func (r *verdictRow) add(baseline, candidate *surroundTurn) {
	r.rounds++
	if r.rounds == 1 {
		r.baseline = baseline.received
		r.candidate = candidate.received
	}

	for i, column := range figureColumns {
		p := figurePair{baseline: baseline.figures[i], candidate: candidate.figures[i]}
		if p.baseline > 0 && p.candidate > 0 {
			p.ratio = max(p.candidate, column.floor) / max(p.baseline, column.floor)
		}

		if best := r.pairs[i].ratio; best == 0 || p.ratio > 0 && p.ratio < best {
			r.pairs[i] = p
		}
	}
}

// misses describes the figures that reached maxFactor in every round.
func (r *verdictRow) misses() (misses []string) {
	for i, p := range r.pairs {
		if p.ratio >= maxFactor {
			misses = append(misses, fmt.Sprintf("%s: %.2f %s beside %.2f (rounds: %d)",
				r.turn, p.candidate, figureColumns[i].name, p.baseline, r.rounds))
		}
	}

	return misses
}

// verdict compares the versions in one surrounding, over all rounds. A fault of the
// candidate counts in any round, and a fault of the baseline is only reported.
type verdict struct {
	surrounding                     string
	rows                            []*verdictRow
	baselineFaults, candidateFaults []string
}

// add adds a round.
func (v *verdict) add(baseline, candidate trialResult) {
	v.baselineFaults = append(v.baselineFaults, baseline.faults()...)
	v.candidateFaults = append(v.candidateFaults, candidate.faults()...)

	// Both versions take the same turns, until one of them fails.
	for i, turn := range candidate.turns {
		other := new(surroundTurn)
		if i < len(baseline.turns) {
			other = baseline.turns[i]
		}

		row := v.row(turn.name)
		if row == nil {
			row = &verdictRow{turn: turn.name}
			v.rows = append(v.rows, row)
		}
		row.add(other, turn)
	}
}

func (v *verdict) row(turn string) *verdictRow {
	i := slices.IndexFunc(v.rows, func(r *verdictRow) bool { return r.turn == turn })
	if i < 0 {
		return nil
	}

	return v.rows[i]
}

// needsRepeat reports whether another round of a turn could still change the verdict.
func (v *verdict) needsRepeat(turn string) bool {
	row := v.row(turn)
	return len(v.candidateFaults) == 0 && row != nil && len(row.misses()) > 0
}

// failures returns the reasons for which the candidate fails.
func (v *verdict) failures() []string {
	failures := slices.Clone(v.candidateFaults)
	for _, row := range v.rows {
		failures = append(failures, row.misses()...)
	}

	return failures
}

// writeVerdicts writes the results as Markdown. It returns an error if the candidate fails.
func writeVerdicts(w io.Writer, baseline, candidate string, verdicts []*verdict) error {
	fmt.Fprintf(w, "\nEach cell has %s → %s, and their ratio. Costs are per message.\n", baseline, candidate)
	fmt.Fprint(w, "\n| surrounding | turn | messages at the consumer |")
	for _, column := range figureColumns {
		fmt.Fprintf(w, " %s |", column.name)
	}
	fmt.Fprintf(w, "\n|%s\n", strings.Repeat("---|", 3+len(figureColumns)))

	var tolerated, failures []string
	for _, v := range verdicts {
		for _, row := range v.rows {
			fmt.Fprintf(w, "| %s | %s | %d → %d |", v.surrounding, row.turn, row.baseline, row.candidate)
			for _, p := range row.pairs {
				fmt.Fprintf(w, " %s |", p)
			}
			fmt.Fprintln(w)
		}

		for _, fault := range v.baselineFaults {
			tolerated = append(tolerated, v.surrounding+", "+fault)
		}
		for _, failure := range v.failures() {
			failures = append(failures, v.surrounding+", "+failure)
		}
	}

	writeList(w, "Faults of the baseline "+baseline+", which do not fail the run", tolerated)
	writeList(w, "Failures of "+candidate, failures)

	if len(failures) > 0 {
		return fmt.Errorf("failures of %s: %d", candidate, len(failures))
	}
	return nil
}

func (p figurePair) String() string {
	switch {
	case p.baseline == 0 && p.candidate == 0:
		return ""
	case p.ratio == 0:
		return fmt.Sprintf("%.2f → %.2f (no ratio)", p.baseline, p.candidate)
	case p.ratio >= maxFactor:
		return fmt.Sprintf("%.2f → %.2f (%.2f MISS)", p.baseline, p.candidate, p.ratio)
	default:
		return fmt.Sprintf("%.2f → %.2f (%.2f)", p.baseline, p.candidate, p.ratio)
	}
}

func writeList(w io.Writer, title string, items []string) {
	if len(items) == 0 {
		fmt.Fprintf(w, "\n%s: none\n", title)
		return
	}

	fmt.Fprintf(w, "\n%s:\n\n- %s\n", title, strings.Join(items, "\n- "))
}
