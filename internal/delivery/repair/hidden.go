package repair

import (
	"context"
	"errors"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file follows hidden consumers, which read without a connection of their own,
// as they do behind a proxy. Such a consumer shows by its pulls, or by overwriting a
// lowered offset. Until then, its group looks like a stopped one.

// hiddenGroups returns the groups that have shown a hidden consumer in any queue.
func (r *rewinder) hiddenGroups() map[string]bool {
	hidden := make(map[string]bool)
	for _, cut := range r.loss.Truncations {
		for _, w := range cut.Watched {
			if w.Hidden && w.Incarnation == r.session.runID() {
				hidden[w.Group] = true
			}
		}
	}

	return hidden
}

func (r *rewinder) isHidden(w *txn.WatchedGroup) bool { return w.Hidden || r.hidden[w.Group] }

// isRunning reports whether the group is known to have a consumer.
func (r *rewinder) isRunning(at position) bool { return at.isConnected() || r.hidden[at.Group] }

// findHidden asks the broker whether the groups that look stopped have pulled.
func (r *rewinder) findHidden(ctx context.Context, groups []position) error {
	r.hidden = r.hiddenGroups()

	type subscription struct{ group, topic string }
	seen := make(map[subscription]bool)
	var silent []position
	for _, at := range groups {
		key := subscription{at.Group, at.cut.Topic}
		if at.Offset != nil && !r.isRunning(at) && !seen[key] && r.watched(at) != nil {
			seen[key] = true
			silent = append(silent, at)
		}
	}

	found, err := filterGroups(ctx, silent, func(ctx context.Context, at position) (bool, error) {
		return r.reconciler.ports.Consumers.HasHiddenConsumer(ctx, &at.cut.Truncation, at.Group)
	})
	for _, at := range found {
		r.watched(at).Hidden = true
	}

	return err
}

// noteTakenResets finds the hidden consumers that have got their resets. Their offsets
// cannot show that during the hold, because no message follows the cut.
func (r *rewinder) noteTakenResets(ctx context.Context, groups []position) error {
	var open []position
	for _, at := range groups {
		if r.mayResetWait(at) {
			open = append(open, at)
		}
	}

	taken, err := filterGroups(ctx, open, r.hasTakenReset)
	for _, at := range taken {
		w := r.watched(at)
		w.ResetTaken = true
		r.disturb(w) // an older client can still report its old position
	}

	return err
}

func (r *rewinder) mayResetWait(at position) bool {
	w := r.watched(at)
	if w == nil || at.Offset == nil || at.isConnected() || !r.isHidden(w) {
		return false
	}

	return w.ResetsLeft == 0 && !w.ResetTaken && at.offset() == w.Target
}

// hasTakenReset stores the offset that the group has already, because only the
// answer to that request tells of a waiting reset.
func (r *rewinder) hasTakenReset(ctx context.Context, at position) (bool, error) {
	if err := r.checkSession(); err != nil {
		return false, err
	}

	refusal, err := r.reconciler.ports.Consumers.StoreOffset(ctx, &at.cut.Truncation, at.Group, at.offset())
	if errors.Is(err, txn.ErrResetWaits) {
		return false, nil
	}

	return err == nil && refusal == "", err
}

// filterGroups returns the groups for which ask says true. It asks side by side.
func filterGroups(
	ctx context.Context, groups []position, ask func(context.Context, position) (bool, error),
) ([]position, error) {
	return gather(ctx, groups, func(ctx context.Context, at position) ([]position, error) {
		if ok, err := ask(ctx, at); err != nil || !ok {
			return nil, err
		}
		return []position{at}, nil
	})
}
