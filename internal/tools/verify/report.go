package verify

import (
	"encoding/json"
	"fmt"
	"io"
	"time"
)

// Verdicts of a report.
const (
	Proved   = "proved"   // everything was compared, and there was no violation
	Violated = "violated" // there were violations
	Unproved = "unproved" // there were no violations, but not everything could be compared
)

// Report is the result of a check. Its JSON names must not change. Counts are
// about transactions, unless a comment says otherwise.
type Report struct {
	Run     string    `json:"run"`
	Seed    uint64    `json:"seed"`
	Started time.Time `json:"started"`
	Checked time.Time `json:"checked"`
	Verdict string    `json:"verdict"`

	Posted    uint64 `json:"posted"`
	Committed uint64 `json:"committed"`
	Rejected  uint64 `json:"rejected"`
	// Posted, and in the end neither committed nor rejected; they can no longer
	// commit.
	Undecided uint64 `json:"undecided"`
	Visible   uint64 `json:"visible"` // distinct ids

	Lost         uint64 `json:"lost"`
	Doubled      uint64 `json:"doubled"` // extra copies
	Ghosts       uint64 `json:"ghosts"`
	HalfDone     uint64 `json:"half_done"` // a row without its business change, or the other way round
	WrongQueue   uint64 `json:"wrong_queue"`
	WrongContent uint64 `json:"wrong_content"`
	Inversions   uint64 `json:"inversions"` // only of ordered kinds
	Unsent       uint64 `json:"unsent"`
	FalseAnswers uint64 `json:"false_answers"`
	// FalseBy has the number of false answers by class; findings.go has the classes.
	FalseBy map[string]uint64 `json:"false_answers_by_class"`
	// LeftBehind counts extra copies on retired brokers. The service has
	// announced that they are possible, so they are no violation.
	LeftBehind uint64 `json:"left_behind"`
	// SentAgain counts the extra copies that [Excuses] name. They are no violations.
	SentAgain uint64 `json:"sent_again,omitempty"`
	// RepairedLate counts the messages that Excuses.Repaired allows to return
	// after later messages of their key.
	RepairedLate uint64 `json:"repaired_late,omitempty"`
	// Suspected is the number of duplicates that the service itself has
	// suspected during the run (txsvc_duplicates_suspected_total). It is nil if
	// the metrics could not be read.
	Suspected *uint64 `json:"suspected_duplicates"`

	Findings []Finding `json:"findings"`
	// Unproven lists everything that could not be compared, with the reasons.
	Unproven []string `json:"unproven"`
	Notes    []string `json:"notes"`

	Kinds   []KindReport                 `json:"kinds"`
	Answers map[string]map[string]uint64 `json:"answers"` // counts requests, by purpose (post, other, get) and class
	Load    LoadReport                   `json:"load"`
	Journal string                       `json:"journal"` // the file; empty if it was not kept
	Rows    string                       `json:"rows"`    // "database" or "get": where the rows were read
}

// KindReport has the counts of one kind. Inversions are violations only if the
// kind is ordered.
type KindReport struct {
	Name       string  `json:"name"`
	Topic      string  `json:"topic"`
	Table      string  `json:"table"` // the business table that was compared; empty: none
	Ordered    bool    `json:"ordered"`
	Posted     uint64  `json:"posted"`
	Committed  uint64  `json:"committed"`
	Rejected   uint64  `json:"rejected"`
	Visible    uint64  `json:"visible"`
	Inversions uint64  `json:"inversions"`
	Violations uint64  `json:"violations"` // of all classes
	P50        float64 `json:"p50_ms"`     // median latency of requests with the answer 201
	P95        float64 `json:"p95_ms"`
	P99        float64 `json:"p99_ms"`
	Max        float64 `json:"max_ms"`
}

// LoadReport has the load's rates.
type LoadReport struct {
	Seconds      float64 `json:"seconds"`
	Requests     uint64  `json:"requests"`
	PerSecond    float64 `json:"transactions_per_second"`
	CPUCores     float64 `json:"cpu_cores"` // used by this process; 0 if the run is checked later
	Interrupted  bool    `json:"interrupted"`
	Stopped      string  `json:"stopped"` // why the load ended early; empty if it did not
	JournalWhole bool    `json:"journal_whole"`
}

// ExitCode returns 0 for proved, 1 for violated, and 2 for unproved.
func (r *Report) ExitCode() int {
	switch r.Verdict {
	case Proved:
		return 0
	case Violated:
		return 1
	default:
		return 2
	}
}

var purposeKeys = []string{"post", "other", "get"}

// fill copies the counts and findings of the checker.
func (r *Report) fill(c *checker) {
	counts := c.found.counts
	r.Lost = counts[Lost]
	r.Doubled = counts[Doubled]
	r.Ghosts = counts[Ghost]
	r.HalfDone = counts[HalfDone]
	r.WrongQueue = counts[WrongQueue]
	r.WrongContent = counts[WrongContent]
	r.Inversions = counts[Inversion]
	r.Unsent = counts[Unsent]

	r.LeftBehind = c.leftBehind
	r.SentAgain = c.sentAgain
	r.RepairedLate = c.repairedLate

	r.FalseBy = make(map[string]uint64, len(falseClasses))
	for _, class := range falseClasses {
		r.FalseBy[class] = counts[class]
		r.FalseAnswers += counts[class]
	}

	r.Findings = c.found.list()

	for i, k := range c.kinds {
		p := &c.plan.kinds[i]
		r.Kinds = append(r.Kinds, KindReport{
			Name:       p.Name,
			Topic:      p.Topic,
			Table:      k.table,
			Ordered:    k.ordered,
			Posted:     k.posted,
			Committed:  k.committed,
			Rejected:   k.rejected,
			Visible:    k.visible,
			Inversions: k.inversions,
			Violations: k.violations,
		})

		r.Posted += k.posted
		r.Committed += k.committed
		r.Rejected += k.rejected
		r.Visible += k.visible
	}

	c.journal.facts.each(func(_ uint32, f *fact) {
		if f.sent != 0 && !f.flags.any(rowCommitted|rowRejected) {
			r.Undecided++
		}
	})

	r.fillAnswers(&c.journal.tally)
}

func (r *Report) fillAnswers(t *tally) {
	r.Answers = make(map[string]map[string]uint64)
	for _, p := range purposes {
		r.Load.Requests += t.Requests[p]

		byClass := make(map[string]uint64)
		for class, n := range t.Answers[p] {
			if n > 0 {
				byClass[Class(class).String()] = n
			}
		}
		r.Answers[purposeKeys[p]] = byClass
	}

	if t.Replayed > 0 {
		r.Answers[purposeKeys[Post]]["replayed"] = t.Replayed // replayed answers are also counted in their own class
	}
}

// Stopped records why the load ended early.
func (r *Report) Stopped(err error) {
	r.Load.Stopped = err.Error()
	r.Unproven = append(r.Unproven, fmt.Sprintf("the load ended after %s transactions: %v", formatCount(r.Posted), err))
	r.Verdict = verdictOf(r.Verdict == Violated, true)
}

func verdictOf(violated, incomplete bool) string {
	switch {
	case violated:
		return Violated
	case incomplete:
		return Unproved
	default:
		return Proved
	}
}

// WriteJSON writes the report as one JSON object.
func (r *Report) WriteJSON(w io.Writer) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false)

	if err := encoder.Encode(r); err != nil {
		return fmt.Errorf("writing the report: %w", err)
	}
	return nil
}
