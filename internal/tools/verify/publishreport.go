package verify

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
)

// PublishReport is the result of the check of published messages. It counts messages.
type PublishReport struct {
	Verdict    string `json:"verdict"`
	Committed  int    `json:"committed"`
	RolledBack int    `json:"rolled_back"` // rolled back with their transactions, or to a savepoint
	Visible    int    `json:"visible"`
	Lost       int    `json:"lost"`
	Doubled    int    `json:"doubled"` // extra copies
	Ghosts     int    `json:"ghosts"`
	WrongQueue int    `json:"wrong_queue"`
	Inversions int    `json:"inversions"` // in ordered topics
	// Extra copies on retired brokers, which the service has announced; no violation.
	LeftBehind int      `json:"left_behind,omitempty"`
	Findings   []string `json:"findings"` // examples: the first violations
	Unproven   []string `json:"unproven"`

	// These fields count scheduled messages. A cancelled message counts as rolled
	// back too, so it is a ghost if it is visible.
	Scheduled        int `json:"scheduled,omitempty"`
	Cancelled        int `json:"cancelled,omitempty"`
	CancelledTooLate int `json:"cancelled_too_late,omitempty"` // txsvc.cancel has returned false
	Early            int `json:"early,omitempty"`
}

// maxPublishExamples is the number of examples of each sort of violation, so that a
// frequent sort does not hide the others.
const maxPublishExamples = 10

// addFinding adds n violations to one of the report's counts, and keeps the example.
func (r *PublishReport) addFinding(count *int, n int, format string, args ...any) {
	if *count < maxPublishExamples {
		r.Findings = append(r.Findings, fmt.Sprintf(format, args...))
	}
	*count += n
}

// ExitCode returns 0 for proved, 1 for violated, and 2 for unproved.
func (r *PublishReport) ExitCode() int { return (&Report{Verdict: r.Verdict}).ExitCode() }

// WriteText writes the report for people.
func (r *PublishReport) WriteText(w io.Writer) error {
	_, err := fmt.Fprintf(w, "%s\n\n"+
		"published in SQL  %d messages committed, %d rolled back\n"+
		"visible           %d\n"+
		"wrong             %s\n",
		r.Verdict, r.Committed, r.RolledBack, r.Visible, r.counts())

	for _, line := range append(slices.Clone(r.Findings), r.Unproven...) {
		if err == nil {
			_, err = fmt.Fprintf(w, "  %s\n", line)
		}
	}

	return err
}

func (r *PublishReport) counts() string {
	return fmt.Sprintf("%d lost, %d doubled, %d ghosts, %d in a wrong queue, %d inversions",
		r.Lost, r.Doubled, r.Ghosts, r.WrongQueue, r.Inversions)
}

// WriteJSON writes the report as JSON.
func (r *PublishReport) WriteJSON(w io.Writer) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(r)
}

// countScheduled adds a committed message to the counts of scheduled messages.
func (r *PublishReport) countScheduled(m *publication) {
	if !m.isScheduled() {
		return
	}

	r.Scheduled++
	if m.cancellation == cancelCommitted {
		r.Cancelled++
	}
	if m.cancellation == cancelTooLate {
		r.CancelledTooLate++
	}
}
