package repair

import (
	"cmp"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file is the state machine of one consumer group in one truncated queue.
// It makes no calls: mover.go supplies the observations, and move.go carries
// out the actions. docs/internals/protocol.md has the states as a table.
//
// A group that is beyond the truncation goes back. That happens again whenever
// the broker gets another consumer of the group, because each consumer can bring
// a position from before the loss. It ends when the group has read on for a while.

const (
	// reportInterval is the interval at which RocketMQ's clients send their
	// offsets to the broker.
	reportInterval = 5 * time.Second

	// quietTime is how long an old position can stay unseen. rocketmq-client-go
	// keeps its position for 10 s after the broker has corrected it. The broker has
	// saved the group's offset after that time, too.
	quietTime = 2*reportInterval + groupsInterval

	// overwriteTime is how long a running consumer can take to overwrite a lowered
	// offset.
	overwriteTime = 3 * reportInterval

	// readOnTime is how long a group reads on before new consumers no longer move
	// it. They are then far more likely to come from a deployment than from before
	// the loss.
	readOnTime = 45 * time.Second

	// pinTime is longer than a pull can stay in the broker, which is 25 s.
	pinTime = 30 * time.Second

	// maxPins is how often a pinned group may get beyond the truncation before it
	// is left to an operator. A consumer that does not pause after a reset would
	// repeat its messages for ever.
	maxPins = 6

	// maxPrefetch is how far a consumer pulls ahead of its offset by default.
	maxPrefetch = 2000
)

const whyUnpinnable = "the group's consumers do not stay at the offset of a reset"

// event is the reason for an observation.
type event string

const (
	eventChecked      event = "checked"       // the service has read the group's position
	eventHiddenPull   event = "hidden pull"   // the group has pulled without a connection
	eventResetTaken   event = "reset taken"   // no reset waits in the broker any more
	eventHoldEnded    event = "hold ended"    // messages follow the truncation from now on
	eventHoldFailed   event = "hold failed"   // they have followed it before the wait for the groups ended
	eventLowered      event = "lowered"       // the broker has carried out actionLower
	eventLowerRefused event = "lower refused" // the broker has refused actionLower
	eventOverruled    event = "overruled"     // actionLower has met the reset of an operator
	eventReset        event = "reset"         // the broker has carried out actionReset
	eventRenewed      event = "renewed"       // the broker has carried out actionRenew
	eventResetRefused event = "reset refused" // the broker has refused actionReset or actionRenew
)

// action is what the service has to do for a group.
type action string

const (
	actionNone  action = ""
	actionLower action = "lower" // store the target as the offset at which the group starts
	actionReset action = "reset" // redirect the group's next pull to the target
	actionRenew action = "renew" // the same for a pinned group, which does not move by it
	actionAlert action = "alert" // ask an operator to move the group
)

// observation is an event, and all that the service knows at that moment.
type observation struct {
	event       event
	now         time.Time
	incarnation string

	// The queue.
	truncationOffset int64
	end              int64
	held             bool
	refilled         bool

	// The group.
	offset        int64
	offsetUnknown bool // offset is then truncationOffset
	consumers     []string
	dropsResets   bool   // a connected consumer uses rocketmq-client-go
	hidden        bool   // the group has shown a hidden consumer in any queue
	quiet         bool   // with eventHoldEnded; see mover.isQuiet
	refusal       string // why the service must not move the group, or why the broker does not
}

func (o *observation) isConnected() bool { return len(o.consumers) > 0 }

func (o *observation) isBeyondEnd() bool { return !o.offsetUnknown && o.offset > o.end }

// since is never negative, so that a clock that was set back prolongs no wait.
func (o *observation) since(t time.Time) time.Duration { return o.now.Sub(t).Abs() }

// startWatching returns a group in its first state.
func startWatching(name string, truncationOffset, target int64) txn.WatchedGroup {
	return txn.WatchedGroup{
		Group:            name,
		State:            txn.GroupAtRisk,
		TruncationOffset: truncationOffset,
		Target:           target,
		ResetsLeft:       1,
	}
}

// nextState returns the state of a group after an observation, and the action that is
// due. The result of a call to the broker is the next observation.
func nextState(g txn.WatchedGroup, o observation) (txn.WatchedGroup, action) {
	// A broker keeps resets only in memory, and saves offsets only now and then.
	if g.Incarnation != o.incarnation && g.State != txn.GroupStable {
		g = startWatching(g.Group, g.TruncationOffset, g.Target)
		g.Incarnation = o.incarnation
	}

	t := transition{WatchedGroup: g, seen: o}
	due := actionNone
	switch o.event {
	case eventChecked:
		due = t.onChecked()
	case eventHiddenPull:
		t.Hidden = true
	case eventResetTaken:
		t.State = txn.GroupResetTaken
		t.restartQuietTime() // an older client can still report its old position
	case eventHoldEnded:
		due = t.onHoldEnded()
	case eventHoldFailed:
		if o.isConnected() { // a consumer that has missed its reset is not beyond the end any more
			t.putAtRisk()
		}
	case eventLowered, eventLowerRefused:
		due = t.onLowerAnswered()
	case eventOverruled:
		t.State = txn.GroupDone
	case eventReset:
		t.onReset()
	case eventRenewed:
		t.endPinIfQuiet()
	case eventResetRefused:
		due = t.refuse(o.refusal)
	}

	return t.WatchedGroup, due
}

// transition is the copy of a group that nextState changes.
type transition struct {
	txn.WatchedGroup
	seen observation
}

func (t *transition) onChecked() action {
	t.trackConsumers()
	t.trackTarget()

	mustMove := t.needsMove() || t.needsEarlyMove()
	switch {
	case t.seen.isBeyondEnd(), mustMove && !t.seen.held:
		t.restartQuietTime()
	case !t.seen.held && t.isBeyondTruncation():
		t.trackProgress()
	}
	if !mustMove && !t.isPinned() {
		return actionNone
	}

	switch reason := t.whyImmovable(); {
	case reason != "":
		return t.refuse(reason)
	case !mustMove:
		return t.keepPinned()
	case t.seen.isConnected() || !t.isBeyondTruncation():
		return actionReset
	default:
		// A reset would wait in the broker for a stopped group, and override a later seek.
		return actionLower
	}
}

// trackConsumers puts the group at risk if a consumer has joined in time.
func (t *transition) trackConsumers() {
	isNew := func(id string) bool { return !slices.Contains(t.Consumers, id) }
	if slices.ContainsFunc(t.seen.consumers, isNew) && !t.hasReadOn() {
		t.restartQuietTime()
		t.putAtRisk()
	}

	if t.State != txn.GroupStable { // the consumers of a stable group may come and go
		t.Consumers = t.seen.consumers
	}
}

// trackTarget follows a slow consumer, which drops the messages that it has pulled
// when the broker moves it. The offset may also be an old one from the broker's disk.
func (t *transition) trackTarget() {
	switch behind := t.TruncationOffset - t.seen.offset; {
	case behind > 0 && behind < maxPrefetch:
		t.Target = t.seen.offset
	case t.seen.isBeyondEnd() && !t.hasEarlierTruncation(): // it has consumed all that has survived
		t.Target = t.TruncationOffset
	}
}

// trackProgress follows a group that is beyond the truncation, and needs no move.
func (t *transition) trackProgress() {
	if t.PassedAt.IsZero() {
		t.PassedAt = t.seen.now
	}
	if t.PassedTo <= t.TruncationOffset {
		t.PassedTo = t.seen.offset
	}

	if t.seen.since(t.QuietSince) >= quietTime {
		t.State = txn.GroupStable
	}
	if t.State == txn.GroupStable && t.hasReadOn() {
		t.State = txn.GroupDone
	}
}

func (t *transition) needsMove() bool {
	if t.seen.offsetUnknown {
		return true
	}
	return t.isBeyondTruncation() && (t.ResetsLeft > 0 || t.isPinned() || t.seen.isBeyondEnd())
}

// needsEarlyMove reports whether a running group near the truncation would be moved
// as soon as it reads on. During the hold, that move repeats no backlog.
func (t *transition) needsEarlyMove() bool {
	isAtTruncation := t.seen.offset == t.TruncationOffset

	switch {
	case !t.seen.held || t.State != txn.GroupAtRisk:
		return false
	case t.seen.isConnected():
		return isAtTruncation && t.Target < t.seen.truncationOffset
	default:
		// The queue's consumer may return only after the hold, and then finds its reset.
		return t.seen.hidden && (isAtTruncation || t.seen.offset == t.Target)
	}
}

// whyImmovable returns why the service does not try to move the group, or "".
func (t *transition) whyImmovable() string {
	if t.isPinned() && t.ResetsLeft == 0 && t.isBeyondTruncation() {
		return cmp.Or(t.seen.refusal, whyUnpinnable)
	}
	return cmp.Or(t.seen.refusal, t.Refusal)
}

func (t *transition) onLowerAnswered() action {
	wasOverwritten := t.seen.since(t.LoweredAt) < overwriteTime
	if t.seen.event == eventLowered {
		t.LoweredAt = t.seen.now
	}

	switch {
	case wasOverwritten || t.seen.hidden:
		// Lowering came first even so, because only its answer shows an operator's reset.
		t.Hidden = true
		return actionReset
	case t.seen.event == eventLowerRefused:
		// Access control 1.0 demands a right for storing an offset, and none for a reset.
		return actionReset
	default:
		return actionNone
	}
}

func (t *transition) onReset() {
	t.ResetsLeft = max(t.ResetsLeft-1, 0)

	switch {
	case t.seen.dropsResets && !t.isProtectedByHold():
		t.State = txn.GroupPinned
	case t.ResetsLeft > 0:
		t.State = txn.GroupAtRisk
	default:
		t.State = txn.GroupMoved
	}

	// For a hidden consumer, the reset stands for a join, which the broker does not see.
	if t.State == txn.GroupPinned || t.isHidden() {
		t.restartQuietTime()
	}
}

// keepPinned renews the reset of a group of rocketmq-client-go.
//
// No fixed number of resets is enough for that client. It can drop a reset that it
// has received, and it can forget a running pull, which keeps reporting its old
// position. But it pauses for 10 s after each reset. So while the reset is renewed at
// each check, each pull with an old position either takes a reset and ends, or shows
// its position. After pinTime without one, only pulls from the target are left.
func (t *transition) keepPinned() action {
	if t.seen.offset >= t.Target {
		return actionRenew
	}

	// An operator has reset the group to an earlier offset, so it must not go forward.
	t.endPinIfQuiet()
	return actionNone
}

func (t *transition) endPinIfQuiet() {
	if t.seen.since(t.QuietSince) >= pinTime {
		t.State = txn.GroupMoved
		t.ResetsLeft = 0
	}
}

func (t *transition) onHoldEnded() action {
	switch {
	case t.seen.isConnected() && t.Refusal == "" && !t.seen.quiet:
		// The hold has reached its limit, and an old position may still be unseen.
		t.putAtRisk()
	case t.isCorrected():
		t.acceptPosition()
	case t.Refusal != "" && t.needsMove():
		return t.refuse(t.Refusal)
	}

	return actionNone
}

// isCorrected reports whether the group runs, and needs no move to read the messages
// that will follow the truncation.
func (t *transition) isCorrected() bool {
	switch {
	case t.seen.offsetUnknown || t.seen.isBeyondEnd():
		return false
	case t.seen.isConnected():
		return t.Target == t.seen.truncationOffset || t.ResetsLeft == 0
	default:
		// While a reset waits, the broker keeps the offset at the target.
		hasTakenReset := t.State == txn.GroupResetTaken || t.seen.offset > t.Target
		return t.isHidden() && t.ResetsLeft == 0 && hasTakenReset
	}
}

// acceptPosition lets a corrected group read on from the truncation.
func (t *transition) acceptPosition() {
	t.ResetsLeft = 0
	t.PassedAt = t.seen.now
	t.PassedTo = t.TruncationOffset

	switch {
	case t.isPinned(): // only endPinIfQuiet ends a pin
	case t.seen.quiet:
		t.State = txn.GroupStable
	default:
		t.State = txn.GroupMoved
	}
}

// refuse gives the group up, unless the broker can still correct it during the hold.
func (t *transition) refuse(reason string) action {
	t.Refusal = reason
	if t.seen.held {
		return actionNone
	}

	t.State = txn.GroupDone
	if t.isRefilled() { // the group skips only messages that it has read
		return actionNone
	}
	return actionAlert
}

// putAtRisk gives the group the resets that a new consumer needs. A reset serves
// only one pull, and the broker does not say whose pull it was.
func (t *transition) putAtRisk() {
	switch {
	case t.isProtectedByHold():
		t.ResetsLeft = 1
	case t.seen.dropsResets: // the end of the pin cancels the unused resets
		t.ResetsLeft = maxPins
	case len(t.seen.consumers) > 1: // the queue's former owner may have left a pull behind
		t.ResetsLeft = 2
	default:
		t.ResetsLeft = 1
	}

	if t.State != txn.GroupPinned {
		t.State = txn.GroupAtRisk
	}
}

// restartQuietTime records that a consumer may have an old position now.
func (t *transition) restartQuietTime() {
	t.Incarnation = t.seen.incarnation
	t.QuietSince = t.seen.now
	if t.State == txn.GroupStable {
		t.State = txn.GroupMoved
	}
}

// hasReadOn reports whether new consumers no longer move the group.
func (t *transition) hasReadOn() bool {
	if t.PassedAt.IsZero() || t.PassedTo <= t.TruncationOffset {
		return false
	}
	return t.seen.since(t.PassedAt) > readOnTime || t.isRefilled() && t.State == txn.GroupStable
}

// isPinned is false while no consumer that drops resets is connected.
func (t *transition) isPinned() bool { return t.State == txn.GroupPinned && t.seen.dropsResets }

func (t *transition) isHidden() bool { return t.Hidden || t.seen.hidden }

func (t *transition) isBeyondTruncation() bool { return t.seen.offset > t.TruncationOffset }

// hasEarlierTruncation reports whether the group has yet to pass the truncation of
// an earlier loss. New messages follow that one already.
func (t *transition) hasEarlierTruncation() bool { return t.TruncationOffset < t.seen.truncationOffset }

// isRefilled reports whether an old position of the group is right again.
func (t *transition) isRefilled() bool { return t.seen.refilled && !t.hasEarlierTruncation() }

// isProtectedByHold reports whether a consumer that misses its reset is still beyond
// the end of the queue, and so gets another.
func (t *transition) isProtectedByHold() bool { return t.seen.held && !t.hasEarlierTruncation() }
