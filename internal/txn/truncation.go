package txn

import "time"

// This file has what a loss records about queues and consumer groups. The
// transitions are in internal/delivery/repair/states.go. txsvc.losses stores these
// types as JSON, so a new name of a field or a state needs a migration.

// Truncation is the offset in a queue at which a new incarnation of its broker
// began. The earlier incarnation may have had other messages from there on.
type Truncation struct {
	Topic  string
	Queue  Queue
	Offset int64
	Time   time.Time // by the broker's clock
	State  TruncationState

	// Refilled means that the resent messages take all the lost offsets.
	Refilled bool

	Watched []WatchedGroup // the consumer groups that can still skip messages
	Done    []string       // the groups that have reached GroupDone
}

// TruncationState says whether a queue has lost messages, and whether new
// messages follow its truncation.
type TruncationState string

// The states of a truncation.
const (
	// TruncationNone means that nothing suggests a loss. It is never stored.
	TruncationNone TruncationState = ""

	// TruncationSuspected means that the queue may have lost unconfirmed messages,
	// or another producer's. Its topic waits, but no group moves without a proof.
	TruncationSuspected TruncationState = "suspected"

	// TruncationHeld means that the loss is proven, and that the repair waits for
	// consumers. No message of the service follows the truncation yet.
	TruncationHeld TruncationState = "held"

	// TruncationReleased means that the loss is proven, and that the hold has ended.
	TruncationReleased TruncationState = "released"

	// TruncationUnproven means that a repair has failed before it recorded which
	// queues have lost messages. The groups are left to an operator.
	TruncationUnproven TruncationState = "unproven"
)

// GroupState says how far a consumer group is on its way back to a truncation.
type GroupState string

// The states of a consumer group in one queue. An old position is one that a
// consumer has kept from before the loss.
const (
	// GroupAtRisk means that a consumer may have an old position. The group moves
	// back as soon as it is beyond the truncation.
	GroupAtRisk GroupState = "at risk"

	// GroupPinned means that a consumer can drop resets, so the service keeps
	// renewing the last one.
	GroupPinned GroupState = "pinned"

	// GroupMoved means that the group needs no further reset, but that an old
	// position could still show.
	GroupMoved GroupState = "moved"

	// GroupResetTaken is GroupMoved for a hidden consumer that has taken its reset.
	GroupResetTaken GroupState = "reset taken"

	// GroupStable means that neither the known consumers nor the broker's disk have
	// an old position. A restart of the broker does not change that.
	GroupStable GroupState = "stable"

	// GroupDone means that the service leaves the group alone from now on.
	GroupDone GroupState = "done"
)

// WatchedGroup is a consumer group that can still skip messages of a queue.
type WatchedGroup struct {
	Group string
	State GroupState

	// TruncationOffset is the offset of the queue's truncation, or of an earlier
	// one that the group has not passed.
	TruncationOffset int64
	// Target is where a move takes the group. It is at most TruncationOffset.
	Target int64

	// Incarnation is that of the broker, for which the other fields hold.
	Incarnation string
	Consumers   []string  // the client ids that were connected at the last check
	Hidden      bool      // a consumer that the broker does not see has pulled, or overwritten a lowered offset
	Refusal     string    // why the group cannot be moved
	ResetsLeft  int       // positive in GroupAtRisk, and zero in all other states but GroupPinned
	QuietSince  time.Time // when a consumer last joined, or may have had an old position
	LoweredAt   time.Time // when the stored offset was last lowered
	PassedAt    time.Time // since when the group reads on from the truncation; zero: not yet
	PassedTo    int64     // the first offset beyond TruncationOffset that needed no move, if there was one
}
