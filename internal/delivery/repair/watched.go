package repair

import (
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file decides when a consumer group is moved. In a queue with a proven
// loss, a group that is beyond the cut goes back. That happens again whenever the
// broker gets another consumer of the group, because each consumer can bring a
// position from before the loss. It ends when the group has read on for a while.

const (
	// settleTime is how long a group reads on before new consumers no longer move it.
	// They are far more likely to come from a deployment than from before the loss.
	settleTime = 45 * time.Second

	// maxPrefetch is how far a consumer pulls ahead of its offset by default.
	maxPrefetch = 2000
)

// storedCut returns the loss's cut of the group's queue, or nil if that queue has
// no proven loss.
func (r *rewinder) storedCut(at position) *txn.Truncation {
	return provenCut(r.loss.Truncations, &at.cut.Truncation)
}

// watched returns what the loss knows about a group, or nil if the group has to
// be left alone. The next call may invalidate the pointer.
func (r *rewinder) watched(at position) *txn.WatchedGroup {
	cut := r.storedCut(at)
	if cut == nil || slices.Contains(cut.Checked, at.Group) {
		return nil
	}

	i := slices.IndexFunc(cut.Watched, func(w txn.WatchedGroup) bool { return w.Group == at.Group })
	if i < 0 {
		i = len(cut.Watched)
		cut.Watched = append(cut.Watched, txn.WatchedGroup{Group: at.Group, TruncationOffset: cut.Offset, Target: cut.Offset})
	}

	// A broker keeps resets only in memory, and saves offsets only now and then.
	w := &cut.Watched[i]
	if run := r.session.runID(); w.Incarnation != run && !w.Settled {
		*w = txn.WatchedGroup{Group: w.Group, TruncationOffset: w.TruncationOffset, Target: w.Target, Incarnation: run, ResetsLeft: 1}
	}

	return w
}

// observe notes a group's position, and reports whether the group has to move.
func (r *rewinder) observe(at position) bool {
	w := r.watched(at)
	if w == nil {
		return false
	}
	isHeld := r.storedCut(at).Held

	r.noteConsumers(w, at)
	noteTarget(w, at)

	mustMove := needsMove(w, at) || isHeld && r.needsEarlyMove(w, at)
	switch {
	case at.provesLoss(), mustMove && !isHeld:
		r.disturb(w)
	case !isHeld && at.offset() > w.TruncationOffset:
		r.noteProgress(w, at)
	}

	return mustMove
}

// noteConsumers gives a group its resets if a consumer has joined in time.
func (r *rewinder) noteConsumers(w *txn.WatchedGroup, at position) {
	isNew := func(id string) bool { return !slices.Contains(w.Consumers, id) }
	if slices.ContainsFunc(at.Consumers, isNew) && !r.hasReadOn(w, at) {
		r.disturb(w)
		w.ResetsLeft = resetsFor(at, r.holdProtects(w, at))
	}

	if !w.Settled { // the consumers of a settled group may come and go
		w.Consumers = at.Consumers
	}
}

// noteTarget follows a slow consumer, which drops the messages that it has pulled when
// the broker moves it. The offset may also be an old one from the broker's disk.
func noteTarget(w *txn.WatchedGroup, at position) {
	switch behind := w.TruncationOffset - at.offset(); {
	case behind > 0 && behind < maxPrefetch:
		w.Target = at.offset()
	case at.provesLoss() && w.TruncationOffset == at.cut.Offset: // it has consumed all that has survived
		w.Target = w.TruncationOffset
	}
}

func (r *rewinder) disturb(w *txn.WatchedGroup) {
	w.Incarnation = r.session.runID()
	w.DisturbedAt = r.comparison.now()
	w.Settled = false
}

// noteProgress notes a group that is beyond the cut, and needs no move.
func (r *rewinder) noteProgress(w *txn.WatchedGroup, at position) {
	if w.PassedAt.IsZero() {
		w.PassedAt = r.comparison.now()
	}
	if w.PassedTo <= w.TruncationOffset {
		w.PassedTo = at.offset()
	}

	w.Settled = w.Settled || r.since(w.DisturbedAt) >= quietTime
	if w.Settled && r.hasReadOn(w, at) {
		r.stopWatching(at)
	}
}

// hasReadOn reports whether new consumers no longer move the group.
func (r *rewinder) hasReadOn(w *txn.WatchedGroup, at position) bool {
	if w.PassedAt.IsZero() || w.PassedTo <= w.TruncationOffset {
		return false
	}

	isRefilled := r.storedCut(at).Refilled && w.TruncationOffset == at.cut.Offset
	return r.since(w.PassedAt) > settleTime || isRefilled && w.Settled
}

// needsEarlyMove reports whether a running group near the cut would be moved as soon as
// it reads on. During the hold, that move repeats no backlog.
func (r *rewinder) needsEarlyMove(w *txn.WatchedGroup, at position) bool {
	if w.ResetsLeft == 0 || w.Pinned {
		return false
	}
	if at.isConnected() {
		return at.offset() == w.TruncationOffset && w.Target < at.cut.Offset
	}

	// The queue's consumer may return only after the hold, and then finds its reset.
	return r.hidden[at.Group] && (at.offset() == w.TruncationOffset || at.offset() == w.Target)
}

func needsMove(w *txn.WatchedGroup, at position) bool {
	if at.Offset == nil {
		return true
	}
	return at.offset() > w.TruncationOffset && (w.ResetsLeft > 0 || isPinned(w, at) || at.provesLoss())
}

// holdProtects reports whether a consumer that misses its reset is still beyond the
// end of the queue, and so gets another. New messages follow an earlier cut already.
func (r *rewinder) holdProtects(w *txn.WatchedGroup, at position) bool {
	return r.storedCut(at).Held && w.TruncationOffset >= at.cut.Offset
}

// resetsFor returns the number of resets that a group with a new consumer needs.
// A reset serves only one pull, and the broker does not say whose pull it was.
func resetsFor(at position, isProtected bool) int {
	switch {
	case isProtected:
		return 1
	case at.DropsResets: // the end of a pin cancels the unused resets
		return maxPins
	case len(at.Consumers) > 1: // the queue's former owner may have left a pull behind
		return 2
	default:
		return 1
	}
}

func (r *rewinder) stopWatching(at position) {
	cut := r.storedCut(at)
	cut.Checked = append(cut.Checked, at.Group)
	cut.Watched = slices.DeleteFunc(cut.Watched, func(w txn.WatchedGroup) bool { return w.Group == at.Group })
}

// inherit lets cuts take over the groups that are not settled at the last cut of
// the same queue. The losses are sorted, newest first.
func inherit(cuts []*cutQueue, losses []txn.Loss) {
	for _, cut := range cuts {
		last := newestCut(losses, &cut.Truncation)
		if last == nil {
			continue
		}

		if last.Held { // its repair has not finished
			cut.lost = true
			cut.Refilled = cut.Refilled && last.Refilled
		}

		for _, w := range last.Watched {
			if !w.Settled && w.Target < cut.Offset {
				cut.Watched = append(cut.Watched,
					txn.WatchedGroup{Group: w.Group, TruncationOffset: min(w.TruncationOffset, cut.Offset), Target: w.Target})
			}
		}
	}
}

// newestCut returns the first proven cut of the same queue among the losses, or nil.
func newestCut(losses []txn.Loss, of *txn.Truncation) *txn.Truncation {
	for n := range losses {
		if cut := provenCut(losses[n].Truncations, of); cut != nil {
			return cut
		}
	}
	return nil
}
