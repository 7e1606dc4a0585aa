package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/txn"
)

// progressLogInterval is the time between two lines of progress in a file or a pipe.
const progressLogInterval = 5 * time.Second

// reconciliationReport prints the lines of a reconciliation as they come, and
// keeps only the result.
type reconciliationReport struct {
	out      output
	repair   bool
	status   *progress
	throttle rate.Sometimes

	mu     sync.Mutex
	result *reconcileResult
	err    error
}

func newReconciliationReport(out output, q *txn.Reconciliation) *reconciliationReport {
	return &reconciliationReport{
		out:      out,
		repair:   q.Repair,
		status:   out.progress(),
		throttle: rate.Sometimes{Interval: progressLogInterval},
	}
}

// finding and reconcileResult are the schemas Finding and Reconciled of openapi.yaml.
type finding struct {
	Verdict     txn.Verdict
	ID, Topic   string
	Queue       txn.Queue
	Copies      int
	DeliveredAt string `json:"delivered_at"`
}

type reconcileResult struct {
	Whole                       bool
	Since, Until, Reached       time.Time
	Compared, Pending, Missing  int64
	WithoutBody                 int64 `json:"without_body"`
	WithoutRow                  int64 `json:"without_row"`
	Resent, Unsent              int64
	Doubled, Expired, Unchecked int64
	Unreadable                  []string
	Groups                      []groupAhead
}

type groupAhead struct {
	Group, Topic, Command string
	Queue                 txn.Queue
	Offset, Cut           int64
}

// addLine prints one line of the schema ReconciliationLine. It is safe for
// concurrent use, and does nothing after an error.
func (r *reconciliationReport) addLine(text []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.err == nil {
		r.err = r.print(text)
	}
}

func (r *reconciliationReport) print(text []byte) error {
	var line struct {
		Finding          *finding
		Progress, Result *reconcileResult
		Error            *struct{ Code, Detail string }
	}

	switch err := json.Unmarshal(text, &line); {
	case err != nil:
		return fmt.Errorf("reading the answer: %w", err)
	case line.Error != nil:
		return fmt.Errorf("%s: %s", line.Error.Code, line.Error.Detail)
	case line.Progress != nil:
		r.showProgress(line.Progress)
		return nil
	case line.Result != nil:
		r.result = line.Result
	case line.Finding == nil: // a line of a newer service
		return nil
	}

	if r.out.json {
		return writeRawJSON(r.out.stdout, text)
	}

	r.status.done()
	if line.Finding != nil {
		return r.printFinding(line.Finding)
	}
	_, err := fmt.Fprint(r.out.stdout, r.result.text(r.repair))
	return err
}

func (r *reconciliationReport) showProgress(counts *reconcileResult) {
	text := fmt.Sprintf("compared %d, missing %d, doubled %d", counts.Compared, counts.Missing, counts.Doubled)
	if counts.Unsent > 0 {
		text += fmt.Sprintf(", not visible yet %d", counts.Unsent)
	}
	if !counts.Reached.IsZero() {
		text += ", up to " + counts.Reached.Format(time.RFC3339)
	}

	if r.status.terminal {
		r.status.show("%s", text)
		return
	}
	r.throttle.Do(func() { r.out.notify(text) })
}

func (r *reconciliationReport) printFinding(f *finding) error {
	what := string(f.Verdict)
	if f.Verdict == txn.VerdictDoubled {
		what = fmt.Sprintf("doubled (%d)", f.Copies)
	}

	_, err := fmt.Fprintf(r.out.stdout, "%-12s  %s  %s  %s:%d  %s\n",
		printable(what), printable(f.DeliveredAt), printable(f.Topic),
		printable(f.Queue.Broker), f.Queue.ID, printable(f.ID))
	return err
}

// text returns the counts, and says what to do about each that is not 0.
func (r *reconcileResult) text(repair bool) string {
	var b strings.Builder
	printIf := func(when bool, format string, args ...any) {
		if when {
			fmt.Fprintln(&b, printable(fmt.Sprintf(format, args...)))
		}
	}

	printIf(true, "compared:     %d, delivered from %s until %s",
		r.Compared, r.Since.Format(time.RFC3339), r.Until.Format(time.RFC3339))
	printIf(r.Pending > 0, "pending:      %d wait for their delivery, and are not compared", r.Pending)
	printIf(r.Expired > 0, "expired:      %d were deleted by the broker because of their age", r.Expired)

	sendable := r.Missing - r.WithoutBody
	printIf(sendable > 0 && !repair, "missing:      %d; --repair --reason TEXT sends them again", sendable)
	printIf(sendable > r.Resent && repair, "missing:      %d were not sent again; repeat the command",
		sendable-r.Resent)
	printIf(r.WithoutBody > 0, "without body: %d are missing and cannot be sent again; publish them from your own data",
		r.WithoutBody)
	printIf(r.Resent > r.Unsent, "sent again:   %d", r.Resent-r.Unsent)
	printIf(r.Unsent > 0, "not visible:  %d are pending again; a running service sends them when their broker answers",
		r.Unsent)

	printIf(r.Doubled > 0, "doubled:      %d are in their queue more than once; consumers drop the repeats by TX_ID",
		r.Doubled)
	printIf(r.WithoutRow > 0,
		"without row:  %d are visible, but the database has lost their transactions (docs/operations.md)", r.WithoutRow)
	printIf(r.Unchecked > 0 || len(r.Unreadable) > 0, "unchecked:    %d are in queues that cannot be read", r.Unchecked)
	for _, why := range r.Unreadable {
		printIf(true, "              %s", why)
	}

	for _, g := range r.Groups {
		printIf(true, "group ahead:  %s was at offset %d of %s %s:%d, which was cut at %d",
			g.Group, g.Offset, g.Topic, g.Queue.Broker, g.Queue.ID, g.Cut)
		printIf(g.Command != "", "              %s", g.Command)
	}
	printIf(len(r.Groups) > 0, "              Such a group can skip messages. Reset its offset to the cut with "+
		"mqadmin resetOffsetByTime (docs/broker-losses.md);")
	printIf(len(r.Groups) > 0, "              consumers drop the repeats by TX_ID.")

	printIf(r.Whole && r.Compared > 0, "all is there")
	printIf(r.Whole && r.Compared == 0, "no delivered message matches, so none is missing")

	return b.String()
}

// outcome returns an error unless all messages are there.
func (r *reconciliationReport) outcome() error {
	switch {
	case r.result == nil:
		return errors.New("the answer ended before its result, so repeat the command")
	case r.result.Whole:
		return nil
	}

	missing := r.result.Missing - r.result.Resent + r.result.Unsent
	return fmt.Errorf("reconcile: %d missing, %d doubled, %d unchecked, %d without a row",
		missing, r.result.Doubled, r.result.Unchecked, r.result.WithoutRow)
}
