package txn

import "time"

// RepairedSpan is the longest loss of a broker that the service repairs by itself. Consumers have probably read most messages of a
// longer one, so an operator decides about it.
const RepairedSpan = 10 * time.Minute

// LossState says how far the repair of a loss is.
type LossState string

// The states of a loss. Clients see them; see openapi.yaml.
const (
	LossRepairing LossState = "repairing" // the missing messages are pending again, and some are not visible yet
	LossRepaired  LossState = "repaired"  // all missing messages that had a body are visible again
	LossWaiting   LossState = "waiting"   // the loss is too long, or the store is empty; an operator has to decide
	LossHandled   LossState = "handled"   // an operator has asked for a repair since
)

// Loss describes messages that a broker has confirmed and does not have any more.
type Loss struct {
	Broker      string
	State       LossState
	NoticedAt   time.Time
	From, Until time.Time // when the first and the last missing message were delivered
	Missing     int64     // with LossWaiting, the service stops counting early, so more may be missing
	WithoutBody int64     // of these, messages that cannot be sent again
	EmptyStore  bool      // the broker has no message from before the loss
	Groups      []GroupAhead
}

// GroupAhead is a consumer group whose offset is beyond the place where a queue was cut. The broker gives the offsets after Cut
// out again, so the group can skip new messages.
type GroupAhead struct {
	Group, Topic string
	Queue        Queue
	Offset, Cut  int64
}

// Reconciliation asks for a comparison of the delivered rows with the queues.
type Reconciliation struct {
	// Since and Until bound the time of the delivery. A zero Until means now.
	Since, Until time.Time
	Topic        string // empty: all
	// Tenant, Kinds and Topics limit the rows to those that the caller may see, as in Filter.
	Tenant        *string
	Kinds, Topics []string
	// Repair makes missing messages pending again. By and Reason go into their history.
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
)

// Finding is a message that is missing, without a body, resent or doubled.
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
	Unsent                       int64    // of Resent, messages that are not visible yet
	Unreadable                   []string // why messages are unchecked: one sentence for each queue or broker
	Groups                       []GroupAhead
}

// IsWhole reports whether each compared message is in its queue once now, or has expired.
func (r *Reconciled) IsWhole() bool {
	return r.Missing == r.Resent && r.Unsent == 0 && r.Doubled == 0 && r.Unchecked == 0
}
