package repair

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Session is a connection to a broker, with the run that it leads to.
type Session struct {
	Known      txn.KnownBroker
	Connection uint64
}

// runID differs between the runs of a broker. If the broker does not describe
// itself, each comparison counts as a run.
func (s *Session) runID() string {
	return cmp.Or(s.Known.Incarnation, s.Known.NoticedAt.UTC().String())
}

// rewinder moves consumer groups back to the cuts of a claimed loss. It notes the
// results in the loss.
type rewinder struct {
	reconciler *Reconciler
	comparison *comparison

	loss    *txn.Loss
	session Session
	hidden  map[string]bool // see hiddenGroups
}

// since is never negative, so that a clock that was set back prolongs no wait.
func (r *rewinder) since(t time.Time) time.Duration { return r.comparison.now().Sub(t).Abs() }

func (r *rewinder) checkSession() error {
	if r.reconciler.ports.Logs.Connection(r.loss.Broker) != r.session.Connection {
		return ErrReconnected
	}
	return nil
}

// addCuts stores the cuts of the queues with a proven loss.
func (r *rewinder) addCuts(cuts []*cutQueue) {
	for _, cut := range cuts {
		switch i := indexOf(r.loss.Truncations, cut.Topic, cut.Queue); {
		case i < 0 && (cut.lost || cut.Unproven):
			r.loss.Truncations = append(r.loss.Truncations, cut.Truncation)
		case i >= 0:
			stored := &r.loss.Truncations[i]
			stored.Refilled = stored.Refilled && cut.Refilled
			stored.Suspected = stored.Suspected && !cut.lost
		}
	}
}

// addSuspects stores the cuts of the other queues that may have lost messages.
func (r *rewinder) addSuspects(cuts []*cutQueue) {
	for _, cut := range cuts {
		if !cut.lost && (cut.inDoubt || cut.shared) {
			suspect := cut.Truncation
			suspect.Suspected = true
			r.loss.Truncations = append(r.loss.Truncations, suspect)
		}
	}
}

// follow moves the groups that need it, or leaves them to an operator.
func (r *rewinder) follow(ctx context.Context, groups []position) error {
	if err := r.checkSession(); err != nil {
		return err
	}
	_, noRewind, err := r.reconciler.topics(ctx)
	if err != nil {
		return err
	}

	r.hidden = r.hiddenGroups()
	var due, pinned []position
	for _, at := range groups {
		mustMove := r.observe(at)
		if w := r.watched(at); w == nil || !mustMove && !isPinned(w, at) {
			continue
		}

		switch reason := r.whyImmovable(at, noRewind); {
		case reason != "":
			r.noteRefusal(ctx, at, reason)
		case mustMove:
			due = append(due, at)
		default:
			pinned = append(pinned, at)
		}
	}

	return errors.Join(r.renewPins(ctx, pinned), r.moveAll(ctx, due))
}

// whyImmovable returns why the service does not try to move a group, or "".
func (r *rewinder) whyImmovable(at position, noRewind []string) string {
	switch {
	case at.Broadcasting:
		return "the group is broadcasting, and a reset reaches only one of its consumers"
	case slices.Contains(noRewind, at.cut.Topic):
		return "the topic has rewind_consumers: false"
	case at.cut.Unproven:
		return "the repair has failed before it noted which queues have lost messages"
	case r.isTooLate():
		return "the loss is more than ten minutes old"
	case escapesPin(r.watched(at), at):
		return "the group's consumers do not stay at the offset of a reset"
	default:
		return cmp.Or(at.Detail, r.watched(at).Refusal)
	}
}

// isTooLate reports whether a rewind would repeat too many messages. The queues
// of an empty store begin only when an operator has created the topics.
func (r *rewinder) isTooLate() bool {
	isHeld := r.session.Known.Comparing
	return !isHeld && !r.awaitsTopics() && r.since(r.loss.NoticedAt) > txn.RepairedSpan
}

func (r *rewinder) awaitsTopics() bool { return r.loss.EmptyStore && r.loss.State == txn.LossWaiting }

// noteRefusal gives a group up, unless the broker can still correct it during the
// hold.
func (r *rewinder) noteRefusal(ctx context.Context, at position, reason string) {
	r.watched(at).Refusal = reason

	if !r.storedCut(at).Held {
		r.leaveToOperator(ctx, at)
	}
}

// leaveToOperator names a group that cannot be moved, unless it skips only messages
// that it has read.
func (r *rewinder) leaveToOperator(ctx context.Context, at position) {
	w := r.watched(at)
	cut := r.storedCut(at)

	if hasEarlierCut := w.TruncationOffset < cut.Offset; hasEarlierCut || !cut.Refilled {
		r.loss.Groups = append(r.loss.Groups, r.reconciler.forOperator(ctx, at, w.Target, w.Refusal))
	}
	r.stopWatching(at)
}
