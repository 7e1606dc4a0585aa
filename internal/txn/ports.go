package txn

import (
	"context"
	"encoding/json"
	"time"
)

// Broker is the part of RocketMQ that a request needs.
type Broker interface {
	// NewUniqKey returns a fresh UNIQ_KEY in RocketMQ's standard form.
	NewUniqKey() string
	// SendHalf stores one half message in m.Queue. Only SEND_OK is success:
	// after any other status, SendHalf rolls the half message back and returns
	// an error. Errors are *SendError.
	SendHalf(ctx context.Context, m Message) (Half, error)
	// End sends END_TRANSACTION for one copy of a half message and waits for
	// the reply. nil means that the broker has executed it. End never writes
	// the frame after writeBefore (zero: no bound). Errors are *SendError.
	End(ctx context.Context, h Half, d Decision, writeBefore time.Time) error
}

// Store is the part of PostgreSQL that a request needs.
type Store interface {
	// Find returns the row, even an abandoned one, or ErrNotFound. StateUnknown
	// means that the row's COMMIT may not be as durable as the database's
	// configuration demands; callers must not conclude anything from such a
	// row.
	Find(ctx context.Context, id string) (*Transaction, error)
	// KnownIDs returns those of the ids for which Find would not return ErrNotFound.
	KnownIDs(ctx context.Context, ids []string) (map[string]bool, error)
	// Run runs the local transaction of the attempt and writes its row. It
	// returns only when the outcome is known, or cannot be found out. It
	// ignores the cancellation of ctx, which only carries values.
	Run(ctx context.Context, a *Attempt) Outcome
	// Begin registers an attempt, and returns the creation time of its row,
	// which is unique in this process.
	Begin() time.Time
	// EndAttempt says that this process does no more for the attempt. If its
	// row is committed and was not marked delivered, the row can be claimed
	// from then on. It returns at once, and only the first call for an attempt
	// counts.
	EndAttempt(began time.Time, committed bool)
	// Renew extends the lease of a row that Run committed, if this process
	// still holds it.
	Renew(ctx context.Context, lease Lease) (Lease, bool, error)
	// Release gives the first lease of a row back, and stores that its message
	// was never sent. The row becomes an outbox row, so its half message may be
	// rolled back if Release returns true. The holder must have sent nothing that
	// the broker has executed, or still could.
	Release(ctx context.Context, lease Lease) (bool, error)
	// AwaitHead waits until no earlier row of an ordered transaction's key is
	// pending, and then returns true. It returns false if the wait may be long,
	// or when ctx is done.
	AwaitHead(ctx context.Context, t *Transaction) bool
	// MarkDelivered records that the broker confirmed the message. It returns at
	// once: marks are written in batches, but Find and Run of this process see
	// them at once. The marks of ordered rows are written without delay,
	// because later rows wait for them.
	MarkDelivered(id string, at time.Time, ordered bool)
	// Redeliver lets a parked row be tried once more, and returns the row. by
	// names who asked, for the history; empty: nobody.
	Redeliver(ctx context.Context, id, by string) (*Transaction, error)
	// Prepare writes the prepared row of an attempt of an external kind. Like
	// Run, it returns only when the outcome is known or cannot be found out,
	// and it ignores the cancellation of ctx.
	Prepare(ctx context.Context, a *Attempt) Outcome
	// FindPrepared returns the prepared rows among the ids.
	FindPrepared(ctx context.Context, ids []string) (map[string]Prepared, error)
	// TakeDecisions decides prepared rows, all or none. It returns the rows
	// that were still prepared, with the leases to deliver them. After an
	// error, the rows may be decided. No id may occur twice.
	TakeDecisions(ctx context.Context, choices []Choice) ([]Decided, error)
}

// Prepared is a transaction that waits for its participant's decision.
type Prepared struct {
	ID         string
	Tenant     string
	Kind       string
	Topic      string
	ShardKey   string
	Ordered    bool
	PreparedAt time.Time
	Asked      int  // questions to its participant so far, this one included
	Expired    bool // its expiry has passed
	ExpiryRule ExpiryRule
	// TakesResult says that the row has no body, because its kind had body: result.
	// Only FindPrepared sets it.
	TakesResult bool
}

// OverdueAfter is the age at which a prepared transaction without an expiry
// counts as overdue.
const OverdueAfter = time.Hour

// PreparedCount says how many transactions of a kind wait for a decision.
type PreparedCount struct {
	Kind     string
	Count    int64
	Expiring int64         // of these, the ones that expire soon, or have expired
	Overdue  int64         // the ones that probably need an operator
	Oldest   time.Duration // age of the oldest one
}

// Choice is a decision about a prepared row.
type Choice struct {
	Prepared Prepared
	Decision Decision
	Result   json.RawMessage // nil: none
	Body     []byte          // replaces the stored body of the message; nil: no replacement
	By       Decider         // with ByExpiry, the decision is taken only if the row has expired
}

// Decided is a row that was prepared until now. If it is committed, it comes
// with the lease to deliver it.
type Decided struct {
	Transaction *Transaction
	Half        Half
	Outbox      bool // there is no half message
	Lease       Lease
}

// Lease is the exclusive right to deliver one committed row. The row has the
// end of the lease, on the database's clock. The holder must write its
// END_TRANSACTION before WriteBefore, on its own monotonic clock, so that the
// broker has executed or dropped it when the lease ends.
type Lease struct {
	ID          string
	Epoch       int64
	WriteBefore time.Time
}

// OutcomeKind is the kind of an outcome of a local transaction.
type OutcomeKind int

// The outcomes of Store.Run.
const (
	// OutcomeCommitted: the row and the business change are committed.
	// Transaction and Lease are set.
	OutcomeCommitted OutcomeKind = iota
	// OutcomeRejected: a business rule refused the transaction, and the row
	// says so. Transaction is set, with its Rejection.
	OutcomeRejected
	// OutcomeTaken: another attempt has the id. Transaction is the row of that
	// attempt; this one changed nothing.
	OutcomeTaken
	// OutcomeFailed: nothing was committed or stored. Err is an *Error.
	OutcomeFailed
	// OutcomeUnknown: the COMMIT may have succeeded. Err says what failed.
	OutcomeUnknown
	// OutcomePrepared: the row is stored and waits for a decision, or is
	// already decided. Transaction is set.
	OutcomePrepared
)

// Outcome is what became of a local transaction.
type Outcome struct {
	Kind        OutcomeKind
	Transaction *Transaction
	Lease       Lease
	Head        bool // of an ordered row: no earlier row of its key was pending after the COMMIT
	Leased      bool // of a row without a half message: the attempt holds its first lease
	Err         error
}

// Undecided finds out the outcome of attempts whose COMMIT got no answer.
type Undecided interface {
	// Add takes over an attempt. It calls the attempt's method Decided when the
	// outcome is known.
	Add(a *Attempt)
	// Find returns the undecided attempt with the id, or nil.
	Find(id string) *Attempt
}

// Deliveries work in the background: they find out unknown outcomes, and
// deliver the messages that requests did not.
type Deliveries interface {
	Undecided
	// Outlook says, from memory, how a new message at w would fare.
	Outlook(w Waiting) Outlook
	// Explain returns why the messages at w wait now, or "" if no reason is
	// known. stored is the reason in the row, and is returned unless it is out
	// of date. Explain asks neither database nor broker.
	Explain(w Waiting, stored string) string
	// IsHeld reports whether a message at w has to wait, because its broker may
	// have lost earlier messages. An ordered message also waits if a repair has
	// ended after the lease began.
	IsHeld(w Waiting, lease Lease) bool
	// Takes reports whether Buffer is likely to accept rows for the topic and
	// broker of w now.
	Takes(w Waiting) bool
	// Buffer delivers a leased row without a half message, which this process
	// has just committed, and ends its attempt. If it returns false, it has
	// done nothing.
	Buffer(c Claim) bool
	// Wake starts the delivery of a committed row soon. It returns at once.
	Wake(w Waiting)
	// WakeAll is Wake for all replicas. It also ends the back-off of the row's
	// topic on its broker.
	WakeAll(w Waiting)
}

// Outlook says how soon a new message could become visible.
type Outlook int

// The outlooks of a message.
const (
	// OutlookPrompt: nothing is known to delay the message.
	OutlookPrompt Outlook = iota
	// OutlookLate: the broker works, but the message would wait for a repair, or
	// for the backlog of its ordered key.
	OutlookLate
	// OutlookDown: the broker is known not to take the message now.
	OutlookDown
)

// Waiting says where a committed row waits to be delivered: the key
// of its topic and shard key when it is ordered, else its topic on its broker.
type Waiting struct {
	Topic    string
	Broker   string
	ShardKey string
	Ordered  bool
}

// Resolution says how a half message has to end, according to the row of its
// transaction.
type Resolution int

// The resolutions of a half message.
const (
	// ResolutionUndecided: the local transaction is still running. The half
	// message is not ended, and the broker asks again.
	ResolutionUndecided Resolution = iota
	// ResolutionRollback: the local transaction can never commit, because a row
	// prevents it.
	ResolutionRollback
	// ResolutionCommit: the local transaction is committed, and the message is
	// not known to be visible. Only the holder of the row's lease may end the
	// half message.
	ResolutionCommit
	// ResolutionDelivered: the broker has confirmed the message. If the broker
	// still has the message, this half message is an extra copy and is rolled
	// back.
	ResolutionDelivered
	// ResolutionPrepared: the participant has not decided. The half message is
	// not ended, and the broker asks again.
	ResolutionPrepared
)

// Resolve returns how a half message with the id of this transaction has to end.
func (t *Transaction) Resolve(h Half) Resolution {
	switch {
	case t.State == StateUnknown:
		return ResolutionUndecided
	case t.State == StateRolledBack || t.MessageID != h.UniqKey:
		return ResolutionRollback
	case t.State == StatePrepared:
		return ResolutionPrepared
	case t.Delivery == DeliveryNone: // an operator has given the message up
		return ResolutionRollback
	case t.Delivery == DeliveryDelivered:
		return ResolutionDelivered
	default:
		return ResolutionCommit
	}
}

// ClaimBytes bounds the bodies that one query for claims loads into memory. The
// last body may go beyond it.
const ClaimBytes = 8 << 20

// Claim is a committed row whose message is not known to be visible, with the
// lease to deliver it.
type Claim struct {
	Lease     Lease
	Half      Half
	Message   Message
	Outbox    bool // there is no half message
	Ordered   bool
	Seq       int64 // sequence number of an ordered row
	First     int64 // commit-log offset of the first copy of its half message; -1: it has none
	CreatedAt time.Time
	// Claims so far, this one included; claims that were released before
	// anything was sent do not count.
	Attempts  int
	FreeSince time.Time // latest time, on this process's clock, at which the last holder's lease ended
	Resent    bool      // a repair sends the message, ahead of the messages that it holds

	CommittedAt time.Time // only for the Tally
}

// IsInDoubt reports whether an earlier holder may have sent the message. A row
// that was never sent says so: it has no half message and no earlier claim.
func (c *Claim) IsInDoubt() bool { return !c.Outbox || c.Attempts > 1 }

// Move gives a claimed row another queue.
type Move struct {
	Lease Lease
	To    Route
	Why   string // the reason for the move, for users
}

// Pending counts the committed messages that are not known to be visible.
type Pending struct {
	Count  int64
	Parked int64         // of these, messages that are not tried again until an operator asks for it
	Oldest time.Duration // age of the oldest one since its commit; 0: there is none
	// Overdue is how long ago the first scheduled message became due that is not
	// published yet; 0: there is none.
	Overdue time.Duration
}

// KeyHead describes the first pending row of an ordered key.
type KeyHead struct {
	ShardKey string
	Due      bool // the row can be claimed
	Late     bool // the row has waited for longer than BacklogAge
}

// Group is a unit of work for deliveries: the outbox's rows of one broker and
// topic, or, without a broker, the ordered keys of one topic. The zero Group has the
// unordered rows with a half message.
type Group struct {
	Broker string
	Topic  string
}
