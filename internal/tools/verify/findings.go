package verify

import (
	"cmp"
	"slices"
)

// The classes of violations. Reports use these names, so they must not change.
const (
	Lost         = "lost"          // committed, and not visible
	Doubled      = "doubled"       // visible more than once; the extra copies count
	Ghost        = "ghost"         // visible, and not committed
	WrongQueue   = "wrong_queue"   // visible in another queue or topic than the row and the answers name
	WrongContent = "wrong_content" // body, tag, keys, shard key, kind or property differ from what was sent
	HalfDone     = "half_done"     // the row is committed without its business change, or the other way round
	// Only ordered kinds: messages are visible in another order than they were
	// committed in.
	Inversion = "inversion"
	Unsent    = "unsent" // committed or visible with an id of this run that the load has not sent

	FalseCommitted = "committed_without_row" // answered "committed", but there is no committed row
	// Queue, message id, result or times differ between answer and row.
	FalseDiffers  = "answer_differs_from_row"
	FalseRejected = "rejected_but_committed" // answered 422 rejected, but the row is committed
	FalseNotKept  = "rejection_not_kept"     // answered 422 rejected, but no row says so
	// All answers say that their request changed nothing, but the row is committed.
	FalseNothing       = "nothing_changed_but_committed"
	FalseDelivered     = "delivered_not_visible" // answered "delivered", but no message is visible
	FalseContradiction = "contradiction"         // two answers about one id differ
	FalseTwice         = "executed_twice"        // two answers each say that their own request committed
	// GET did not find a transaction that an earlier answer called committed.
	FalseGone     = "not_found_after_committed"
	FalseOther    = "other_request_accepted"         // a different request with the same id was not refused
	FalseMismatch = "mismatch_without_other_request" // answered 422 mismatch to the only request of an id
	// Answered 202, and still unknown when nothing is pending any more.
	FalseUnknown = "unknown_unresolved"
	// Committed, although the local transaction should have refused it.
	FalseNotRejected = "committed_though_to_be_rejected"
	FalseMalformed   = "malformed_answer" // the answer breaks the contract
)

// violationClasses are in the order of the report. The classes of false answers
// come after them.
var violationClasses = []string{Lost, Doubled, Ghost, HalfDone, WrongQueue, WrongContent, Inversion, Unsent}

var falseClasses = []string{
	FalseCommitted, FalseDiffers, FalseRejected, FalseNotKept, FalseNothing, FalseDelivered,
	FalseContradiction, FalseTwice, FalseGone,
	FalseOther, FalseMismatch, FalseUnknown, FalseNotRejected, FalseMalformed,
}

// Finding is a violation in one transaction.
type Finding struct {
	Class  string `json:"class"`
	ID     string `json:"id"`
	Detail string `json:"detail"`
	// History has all requests and answers about the id, in their order.
	History []string `json:"history"`

	n uint32
}

// maxExamplesPerClass is how many examples of each class a report shows. The report's
// counts include all violations.
const maxExamplesPerClass = 10

// findings counts violations, and keeps the first examples of each class.
type findings struct {
	counts   map[string]uint64
	examples map[string][]Finding
}

func newFindings() *findings {
	return &findings{counts: make(map[string]uint64), examples: make(map[string][]Finding)}
}

func (f *findings) add(class string, count uint64, n uint32, id, detail string) {
	f.counts[class] += count
	if len(f.examples[class]) < maxExamplesPerClass {
		f.examples[class] = append(f.examples[class], Finding{Class: class, ID: id, Detail: detail, n: n})
	}
}

func (f *findings) list() []Finding {
	all := []Finding{}
	for _, class := range slices.Concat(violationClasses, falseClasses) {
		examples := f.examples[class]
		slices.SortFunc(examples, func(a, b Finding) int { return cmp.Compare(a.n, b.n) })
		all = append(all, examples...)
	}
	return all
}

func (f *findings) total() (sum uint64) {
	for _, n := range f.counts {
		sum += n
	}
	return sum
}
