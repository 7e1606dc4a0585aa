// Package doctor finds problems in facts about an installation. Each finding
// names the problem, its effect and its fix. The caller collects the facts;
// this package opens no connections.
package doctor

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Severity says how bad a finding is.
type Severity string

// The severities, from good to bad.
const (
	OK      Severity = "ok"
	Note    Severity = "note"    // worth knowing; nothing has to be done
	Warning Severity = "warning" // requests are served, with limits or with a weaker guarantee
	Problem Severity = "problem" // requests fail, or messages can be lost or doubled in ordinary operation
)

// The exit codes of a report. 1 is left for a command line that cannot be understood.
const (
	exitWarning = 2
	exitProblem = 3
)

// Finding is the result of one check.
type Finding struct {
	Severity Severity `json:"severity"`
	About    string   `json:"about"` // such as "database" or "broker:broker-a"
	Found    string   `json:"found"`
	Why      string   `json:"why,omitempty"` // why it matters
	Do       string   `json:"do,omitempty"`  // what to do
}

// Report has the findings in the order in which they were made.
type Report struct {
	Findings []Finding `json:"findings"`
}

// Add appends findings.
func (r *Report) Add(findings ...Finding) { r.Findings = append(r.Findings, findings...) }

// AddOK adds a finding without a problem.
func (r *Report) AddOK(about, found string) { r.Add(Finding{Severity: OK, About: about, Found: found}) }

// Count returns the number of findings with the severity.
func (r *Report) Count(s Severity) (n int) {
	for _, f := range r.Findings {
		if f.Severity == s {
			n++
		}
	}
	return n
}

// Has reports whether the report has a finding with this severity about any
// of the subjects.
func (r *Report) Has(s Severity, about ...string) bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool {
		return f.Severity == s && slices.Contains(about, f.About)
	})
}

// ExitCode is 0 when nothing is worse than a note, 2 for warnings, and 3 for
// problems.
func (r *Report) ExitCode() int {
	switch {
	case r.Count(Problem) > 0:
		return exitProblem
	case r.Count(Warning) > 0:
		return exitWarning
	default:
		return 0
	}
}

// Summary is the report in one line.
func (r *Report) Summary() string {
	return fmt.Sprintf("%s, %s, %s",
		plural(r.Count(Problem), "problem"), plural(r.Count(Warning), "warning"), plural(r.Count(Note), "note"))
}

func plural(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// maxListedTopics is the number of topics without a problem that a report names.
const maxListedTopics = 10

// forPeople returns the findings with the worst ones first. It counts many topics
// without a problem instead of naming them.
func (r *Report) forPeople() []Finding {
	order := []Severity{Problem, Warning, Note, OK}
	findings := slices.SortedStableFunc(slices.Values(r.Findings), func(a, b Finding) int {
		return slices.Index(order, a.Severity) - slices.Index(order, b.Severity)
	})

	others := slices.DeleteFunc(slices.Clone(findings), func(f Finding) bool {
		return f.Severity == OK && strings.HasPrefix(f.About, "topic:")
	})
	if topics := len(findings) - len(others); topics > maxListedTopics {
		return append(others, Finding{Severity: OK, About: "topics", Found: fmt.Sprintf("%d have their queues", topics)})
	}

	return findings
}

// WriteText prints the report for people.
func (r *Report) WriteText(w io.Writer) error {
	findings := r.forPeople()

	const severityWidth = len(Warning)
	aboutWidth := 0
	for _, f := range findings {
		aboutWidth = max(aboutWidth, len(f.About))
	}
	indent := strings.Repeat(" ", severityWidth+aboutWidth+4)

	var b strings.Builder
	for _, f := range findings {
		found := strings.ReplaceAll(f.Found, "\n", "\n"+indent)
		fmt.Fprintf(&b, "%-*s  %-*s  %s\n", severityWidth, f.Severity, aboutWidth, f.About, found)

		if f.Why != "" {
			fmt.Fprintf(&b, "%swhy: %s\n", indent, f.Why)
		}
		if f.Do != "" {
			fmt.Fprintf(&b, "%sdo:  %s\n", indent, f.Do)
		}
	}
	fmt.Fprintf(&b, "\n%s\n", r.Summary())

	_, err := io.WriteString(w, b.String())
	return err
}

// MarshalJSON adds the counts and the exit code.
func (r *Report) MarshalJSON() ([]byte, error) {
	findings := r.Findings
	if findings == nil {
		findings = []Finding{}
	}

	return json.Marshal(struct {
		ExitCode int       `json:"exit_code"`
		Problems int       `json:"problems"`
		Warnings int       `json:"warnings"`
		Notes    int       `json:"notes"`
		Findings []Finding `json:"findings"`
	}{r.ExitCode(), r.Count(Problem), r.Count(Warning), r.Count(Note), findings})
}
