package txn

import (
	"fmt"
	"time"
)

// RepairedSpan is the longest loss of a broker that the service repairs by
// itself. Consumers have probably read most messages of a longer one, so an
// operator decides about it.
const RepairedSpan = 10 * time.Minute

// LossState says how far the repair of a loss is.
type LossState string

// The states of a loss. Clients see them; see openapi.yaml.
const (
	LossRepairing LossState = "repairing" // the missing messages are pending again, and some are not visible yet
	LossRepaired  LossState = "repaired"  // all missing messages that had a body are visible again
	LossWaiting   LossState = "waiting"   // the loss is too long, or the store is empty; an operator has to decide
	LossHandled   LossState = "handled"   // an operator has asked for a repair since

	// The messages are visible again, but an operator has to move consumer groups.
	LossGroupsAhead LossState = "groups_ahead"
	LossUnchecked   LossState = "unchecked" // some queues are not compared yet
)

// Loss describes messages that a broker has confirmed and does not have any more.
type Loss struct {
	Broker      string
	State       LossState
	NoticedAt   time.Time
	From, Until time.Time    // when the first and the last missing message were delivered
	Missing     int64        // with LossWaiting, the service stops counting early, so more may be missing
	WithoutBody int64        // of these, messages that cannot be sent again
	EmptyStore  bool         // the broker has no message from before the loss
	Groups      []GroupAhead // may have skipped messages, and need an operator
	Rewound     []GroupAhead // were moved back to the truncation

	SeenAt      time.Time    // when the earlier incarnation last answered
	Truncations []Truncation // queues whose consumer groups are still watched
	Unreadable  []UnreadableQueue
	ReviewDue   bool // the loss has truncations or unreadable queues, and a replica can claim it now
}

// IsOpen reports whether the service or an operator still has work to do.
func (l *Loss) IsOpen() bool {
	return l.State != LossHandled && l.State != LossRepaired || len(l.Truncations) > 0
}

// UnreadableQueue is a queue that a comparison could not read. An empty Topic
// stands for all queues of the broker.
type UnreadableQueue struct {
	Topic  string
	Queue  Queue
	Reason string
}

// String returns a sentence for operators.
func (u UnreadableQueue) String() string {
	if u.Topic == "" {
		return u.Reason
	}
	return fmt.Sprintf("queue %s of topic %s: %s", u.Queue, u.Topic, u.Reason)
}

// GroupAhead is a consumer group that may be beyond the truncation of a queue.
// The broker gives the offsets from there on out again, so the group can skip
// new messages. It is stored as JSON, so a
// new name of a field needs a migration.
type GroupAhead struct {
	Group, Topic     string
	Queue            Queue
	Offset           int64
	TruncationOffset int64
	Reason           string // why the service has not moved the group
	Command          string // moves the group back
}

// Reconciliation asks for a comparison of the delivered rows with the queues.
type Reconciliation struct {
	// Since and Until bound the time of the delivery. A zero Until means now.
	Since, Until time.Time
	Topic        string // empty: all
	// Tenant, Kinds and Topics limit the rows to those that the caller may see,
	// as in Filter.
	Tenant        *string
	Kinds, Topics []string
	// Repair makes missing messages pending again. By and Reason go into their
	// history.
	Repair     bool
	By, Reason string
}

// Verdict says what a comparison has found out about one message.
type Verdict string

// The verdicts. Clients see them; see openapi.yaml.
const (
	VerdictThere       Verdict = "there"
	VerdictExpired     Verdict = "expired"      // the broker has deleted the message because of its age
	VerdictUnchecked   Verdict = "unchecked"    // its queue cannot be read
	VerdictMissing     Verdict = "missing"      // the queue lacks the message, and the row has its body
	VerdictWithoutBody Verdict = "without_body" // the queue lacks the message, and it cannot be sent again
	VerdictResent      Verdict = "resent"       // the queue lacked the message, and its row is pending again
	VerdictDoubled     Verdict = "doubled"      // the queue has the message more than once
	VerdictWithoutRow  Verdict = "without_row"  // the queue has the message, and the database has lost its transaction
)

// Finding is a message that is missing, resent, doubled, or without a body or a row.
type Finding struct {
	Verdict   Verdict
	ID        string // the full id
	MessageID string
	Topic     string
	Queue     Queue
	Copies    int       // in the queue
	At        time.Time // when it was delivered
}

// Reconciled is the result of a Reconciliation so far.
type Reconciled struct {
	Since, Until time.Time
	Reached      time.Time // all deliveries before this time are compared
	Compared     int64     // delivered rows; the counts of the verdicts are parts of it
	Pending      int64     // committed messages of any time that wait for their delivery; 0 with a filter
	// Missing includes WithoutBody and Resent.
	Missing, WithoutBody, Resent int64
	Doubled, Expired, Unchecked  int64
	WithoutRow                   int64    // messages; they are no part of Compared
	Unsent                       int64    // of Resent, messages that are not visible yet
	Unreadable                   []string // why messages are unchecked: one sentence for each queue or broker
	Groups                       []GroupAhead
}

// IsWhole reports whether each compared message is in its queue once now or has
// expired, and whether each message in the queues has its row.
func (r *Reconciled) IsWhole() bool {
	allSent := r.Missing == r.Resent && r.Unsent == 0
	allRead := r.Unchecked == 0 && len(r.Unreadable) == 0
	noSurplus := r.Doubled == 0 && r.WithoutRow == 0

	return allSent && allRead && noSurplus
}
