package repair

import (
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file decides when a consumer group is moved. In a queue with a proven
// loss, a group that is beyond the cut goes back. That happens again whenever the
// broker gets another consumer of the group, because each consumer can bring a
// position from before the loss.

const (
	// settleTime is how long a group has to read on without a new consumer to count
	// as safe. Its offsets are on the broker's disk by then.
	settleTime = 45 * time.Second

	// maxPrefetch is how far a consumer pulls ahead of its offset by default.
	maxPrefetch = 2000
)

// storedCut returns the loss's cut of the group's queue, or nil if that queue has
// no proven loss.
func (r *rewinder) storedCut(at position) *txn.Cut {
	if i := indexOf(r.loss.Cuts, at.cut.Topic, at.cut.Queue); i >= 0 {
		return &r.loss.Cuts[i]
	}
	return nil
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
		cut.Watched = append(cut.Watched, txn.WatchedGroup{Group: at.Group, Cut: cut.Offset, Target: cut.Offset})
	}

	// A broker keeps resets only in memory, and saves offsets only now and then.
	w := &cut.Watched[i]
	if run := r.session.runID(); w.Run != run {
		*w = txn.WatchedGroup{Group: w.Group, Cut: w.Cut, Target: w.Target, Run: run, ResetsLeft: 1}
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

	isNew := func(id string) bool { return !slices.Contains(w.Consumers, id) }
	if slices.ContainsFunc(at.Consumers, isNew) {
		w.JoinedAt = r.comparison.now()
		w.ResetsLeft = resetsFor(at, isHeld)
	}
	w.Consumers = at.Consumers

	// A slow consumer drops the messages that it has pulled when the broker moves it.
	if behind := w.Cut - at.offset(); behind > 0 && behind < maxPrefetch {
		w.Target = at.offset()
	}

	mustMove := needsMove(w, at)
	switch {
	case mustMove || isHeld || at.offset() <= w.Cut:
		w.PassedAt = time.Time{}
	case w.PassedAt.IsZero():
		w.PassedAt = r.comparison.now()
		w.PassedTo = at.offset()
	case r.since(w.PassedAt) > settleTime:
		r.stopWatching(at)
	}

	return mustMove
}

func needsMove(w *txn.WatchedGroup, at position) bool {
	if at.Offset == nil {
		return true
	}
	return at.offset() > w.Cut && (w.ResetsLeft > 0 || at.provesLoss())
}

// resetsFor returns the number of resets that a group with a new consumer needs.
// A reset serves only one pull, and the broker does not say whose pull it was.
func resetsFor(at position, isHeld bool) int {
	resets := 1
	if isHeld { // a consumer that misses its reset is still beyond the end, and gets another
		return resets
	}

	if len(at.Consumers) > 1 { // the queue's former owner may have left a pull behind
		resets++
	}
	if at.DropsResets { // the next reset waits in the broker while the consumer pauses
		resets++
	}

	return resets
}

// isRunning reports whether a consumer has the group's position in memory. Behind a
// proxy, a consumer shows only by overwriting a lowered offset.
func (r *rewinder) isRunning(at position) bool {
	return at.isConnected() || r.since(r.watched(at).LoweredAt) < 3*reportInterval
}

func (r *rewinder) stopWatching(at position) {
	cut := r.storedCut(at)
	cut.Checked = append(cut.Checked, at.Group)
	cut.Watched = slices.DeleteFunc(cut.Watched, func(w txn.WatchedGroup) bool { return w.Group == at.Group })
}

// inherit lets cuts take over the groups that are still watched at the last cut of
// the same queue. The losses are sorted, newest first.
func inherit(cuts []*cutQueue, losses []txn.Loss) {
	for _, cut := range cuts {
		last := newestCut(losses, &cut.Cut)
		if last == nil {
			continue
		}

		if last.Held { // its repair has not finished
			cut.lost = true
			cut.Refilled = cut.Refilled && last.Refilled
		}

		for _, w := range last.Watched {
			if !w.PassedAt.IsZero() { // the broker may not have saved that progress
				w.Cut = w.PassedTo
				w.Target = w.PassedTo
			}
			if w.Target < cut.Offset {
				cut.Watched = append(cut.Watched,
					txn.WatchedGroup{Group: w.Group, Cut: min(w.Cut, cut.Offset), Target: w.Target})
			}
		}
	}
}

// newestCut returns the first cut of the same queue among the losses, or nil.
func newestCut(losses []txn.Loss, of *txn.Cut) *txn.Cut {
	for n := range losses {
		if i := indexOf(losses[n].Cuts, of.Topic, of.Queue); i >= 0 {
			return &losses[n].Cuts[i]
		}
	}
	return nil
}
