package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// examination is one check of a run, from waiting until the report.
type examination struct {
	run     *Run
	checker *checker
	report  *Report
	source  rowSource
}

// Check waits until no request is in flight and no row is pending. Then it
// reads rows and messages, and compares them with the answers. It takes as long
// as the stack needs, but each step ends after Settle without progress. The
// report names everything that could not be reached. The only error is the end
// of ctx. A Run can be checked once; to check again, Open its journal.
func (r *Run) Check(ctx context.Context) (*Report, error) {
	if r.checked {
		return nil, errChecked
	}
	r.checked = true

	e := &examination{
		run:     r,
		checker: newChecker(r.plan, r.journal),
		report: &Report{
			Run:      r.header.Run,
			Seed:     r.header.Seed,
			Started:  r.header.Started.UTC(),
			Rows:     "database",
			Unproven: []string{},
			Notes:    []string{},
		},
	}
	e.checker.excuses = r.options.Excuses

	e.source = r.db
	if r.db == nil {
		e.source = &apiRows{r}
		e.report.Rows = "get"
	}

	for _, step := range []func(context.Context){
		e.awaitIdle, e.linger, e.awaitIdle, e.ask, e.readRows, e.readTopics, e.recheck, e.readTables,
	} {
		step(ctx)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
	}

	e.checker.judge()
	e.conclude(ctx)
	return e.report, nil
}

var errChecked = errors.New("this run has been checked: open its journal to check it again")

func (e *examination) addUnproven(format string, args ...any) {
	e.report.Unproven = append(e.report.Unproven, fmt.Sprintf(format, args...))
}

func (e *examination) addNote(format string, args ...any) {
	e.report.Notes = append(e.report.Notes, fmt.Sprintf(format, args...))
}

// pollInterval is the pause between two polls while the check waits for rows or
// messages.
const pollInterval = 250 * time.Millisecond

// awaitIdle waits until no row is pending and no replica that answers has a
// request in flight, for Options.Settle at most.
func (e *examination) awaitIdle(ctx context.Context) {
	r := e.run
	begin := time.Now()

	deadline := begin.Add(r.options.Settle)
	for {
		pending, err := e.source.pending(ctx)
		busy := e.busy(ctx)
		if err == nil && pending == 0 && !busy {
			r.log.InfoContext(ctx, "nothing is pending", "after", time.Since(begin).Round(time.Millisecond))
			return
		}

		if time.Now().After(deadline) || !pause.For(ctx, pollInterval) {
			// The check continues, and the rows show what is still pending.
			r.log.WarnContext(ctx, "timed out waiting for pending work; continuing the check",
				"pending", pending, "busy", busy, "error", err)
			return
		}
	}
}

// busy reports whether a replica has a request in flight. It ignores replicas
// that do not answer, because they may be gone for good.
func (e *examination) busy(ctx context.Context) bool {
	if e.run.scraper == nil {
		return false
	}

	e.run.scraper.scrape(ctx)
	idle, _ := e.run.scraper.idle()
	return !idle
}

// linger waits until Options.Linger after the last answer, so that late
// duplicates are seen.
func (e *examination) linger(ctx context.Context) {
	r := e.run
	wait := time.Until(r.lastAnswerAt.Add(r.options.Linger))
	if wait <= 0 {
		return
	}

	r.log.InfoContext(ctx, "waiting for late duplicates", "for", wait.Round(time.Second))
	pause.For(ctx, wait)
}

// askSampleSize is roughly how many transactions the check reads again with GET,
// besides all those without a final answer.
const askSampleSize = 200

// ask sends a last GET for each transaction without a final answer, and for a
// sample of the others. The answers are judged like those of the load.
func (e *examination) ask(ctx context.Context) {
	r := e.run
	if r.targets == nil {
		return
	}

	numbers := e.toAsk()
	r.log.InfoContext(ctx, "fetching the state of transactions", "count", len(numbers))

	ctx, cancel := context.WithTimeout(ctx, r.options.Settle)
	defer cancel()
	inParallel(ctx, numbers, func(n uint32) { e.askOne(ctx, n) })
	if ctx.Err() != nil {
		r.log.WarnContext(ctx, "timed out fetching the state of transactions")
	}
}

func (e *examination) toAsk() (numbers []uint32) {
	stride := max(e.run.journal.facts.count/askSampleSize, 1)
	e.run.journal.facts.each(func(n uint32, f *fact) {
		open := !f.flags.any(answeredCommitted | answeredRejected)
		if f.sent != 0 && (open || n%stride == 0) {
			numbers = append(numbers, n)
		}
	})
	return numbers
}

// askOne repeats the GET until the outcome is known, or ctx ends.
func (e *examination) askOne(ctx context.Context, n uint32) {
	r := e.run
	d := &driver{plan: r.plan, load: &r.load, client: r.client, targets: r.targets, journal: r.journal}
	t := r.plan.transaction(n)

	var last Class
	_ = retry(ctx, r.options.Settle, func(ctx context.Context) error {
		last = d.ask(ctx, t).Class
		switch last {
		case Committed, Rejected, NotFound, Abandoned, Malformed:
			return nil
		default:
			return errors.New(last.String())
		}
	})

	switch last {
	case Unknown:
		r.journal.setFlags(n, askedUnknown)
	case NotFound, Abandoned:
		r.journal.setFlags(n, askedGone)
	default:
	}
}

// readRows reads all rows of the run.
func (e *examination) readRows(ctx context.Context) {
	begin := time.Now()
	n := 0
	err := e.source.scan(ctx, func(row *Row) {
		n++
		e.checker.addRow(row)
	})
	if err != nil {
		e.checker.rowsUnread = true
		e.addUnproven("%v", err)
	}

	e.run.log.InfoContext(ctx, "rows read", "rows", n, "after", time.Since(begin).Round(time.Millisecond))
}

// readTopics reads all messages up to the current ends of the topics.
func (e *examination) readTopics(ctx context.Context) {
	begin := time.Now()
	n := 0
	err := e.run.topics.read(ctx, func(m *Message) {
		n++
		e.checker.addMessage(m)
	})
	e.checker.queuesUnread = err != nil

	if n > 0 {
		e.run.log.InfoContext(ctx, "messages read", "messages", n, "after", time.Since(begin).Round(time.Millisecond))
	}
	if err != nil {
		e.run.log.WarnContext(ctx, "failed to read some queues", "error", err)
	}
}

const (
	// recheckTimeout is how long the check looks again for missing rows and
	// messages. A broker shows a message some milliseconds after it has
	// confirmed it, and a row may have been written after the rows were read.
	recheckTimeout = 10 * time.Second
	findBatchSize  = 1000
)

// recheck reads the rows and messages of suspect transactions again, until
// none is left or recheckTimeout has passed.
func (e *examination) recheck(ctx context.Context) {
	deadline := time.Now().Add(min(recheckTimeout, e.run.options.Settle))
	for {
		suspects := e.checker.suspects()
		giveUp := time.Now().After(deadline) || e.checker.queuesUnread || e.checker.rowsUnread
		if len(suspects) == 0 || giveUp || !pause.For(ctx, pollInterval) {
			break
		}

		for numbers := range slices.Chunk(suspects, findBatchSize) {
			e.findRows(ctx, numbers)
		}
		e.readTopics(ctx)
	}

	if e.checker.queuesUnread {
		e.addUnproven("%v", e.run.topics.problems())
	}
}

// readTables reads the business tables. It reads transactions that seem half
// done again, because their rows may have been written in the meantime.
func (e *examination) readTables(ctx context.Context) {
	if e.run.db == nil {
		return
	}

	tables := make(map[string]bool)
	for i := range e.checker.kinds {
		table := e.run.plan.kinds[i].Table
		if table == "" {
			continue
		}

		if !tables[table] && !e.readChanges(ctx, table, nil) {
			continue
		}

		tables[table] = true
		e.checker.kinds[i].table = table
	}

	for numbers := range slices.Chunk(e.checker.halfDone(), findBatchSize) {
		e.findRows(ctx, numbers)
		for table := range tables {
			e.readChanges(ctx, table, e.ids(numbers))
		}
	}
}

func (e *examination) readChanges(ctx context.Context, table string, ids []string) bool {
	err := e.run.db.readChanges(ctx, table, ids, e.checker.addChange)
	if err != nil {
		e.addUnproven("%v", err)
	}
	return err == nil
}

func (e *examination) ids(numbers []uint32) []string {
	ids := make([]string, len(numbers))
	for i, n := range numbers {
		ids[i] = e.run.plan.id(n)
	}
	return ids
}

func (e *examination) findRows(ctx context.Context, numbers []uint32) {
	if err := e.source.find(ctx, e.ids(numbers), e.checker.addRow); err != nil {
		e.checker.rowsUnread = true
		e.addUnproven("%v", err)
	}
}
