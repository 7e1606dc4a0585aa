package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/txsvc/txsvc/internal/txn"
)

// rewinder moves consumer groups back to the cuts of a claimed loss, each group
// once. It notes the results in the loss.
type rewinder struct {
	reconciler *Reconciler
	comparison *comparison

	loss    *txn.Loss
	session Session
	late    bool // see repair.late
}

// addCuts adds the cuts that the loss does not have yet.
func (r *rewinder) addCuts(cuts []*cutQueue) {
	for _, cut := range cuts {
		if indexOf(r.loss.Cuts, cut.Topic, cut.Queue) < 0 {
			r.loss.Cuts = append(r.loss.Cuts, cut.Cut)
		}
	}
}

// run handles the groups that the loss's cuts do not list as checked.
func (r *rewinder) run(ctx context.Context, groups []position) error {
	byGroup := make(map[string][]position)
	for _, at := range groups {
		switch {
		case slices.Contains(r.storedCut(at).Checked, at.Group):
		case at.Online && !at.cut.suspect && !at.isAhead():
			r.markChecked(at)
		case r.reconciler.whyImmovable(at) != "":
			r.leaveToOperator(at, r.reconciler.whyImmovable(at))
		case r.isTooLate():
			r.leaveToOperator(at, whyTooLate)
		default:
			byGroup[at.Group] = append(byGroup[at.Group], at)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(byGroup)) {
		if err := r.rewindGroup(ctx, name, byGroup[name], "the broker has lost the end of its log"); err != nil {
			return err
		}
	}

	return nil
}

const whyTooLate = "the loss is more than ten minutes old"

// isTooLate reports whether a rewind would repeat too many messages. The queues
// of an empty store begin only when an operator has created the topics.
func (r *rewinder) isTooLate() bool {
	return r.late && !r.loss.EmptyStore && r.comparison.now().Sub(r.loss.NoticedAt) > txn.RepairedSpan
}

// rewindGroup resets a group in several queues, with one audit record.
func (r *rewinder) rewindGroup(ctx context.Context, name string, queues []position, why string) error {
	moves := make([]string, len(queues))
	for i, at := range queues {
		moves[i] = fmt.Sprintf("%s %s from %d to %d", at.cut.Topic, at.cut.Queue, at.offset(), at.target())
	}
	reason := why + ": " + strings.Join(moves, ", ")

	var failure error
	err := r.reconciler.ports.Store.AuditRewind(ctx, name, reason, func() bool {
		var moved bool
		moved, failure = r.reset(ctx, queues)
		return moved
	})

	return errors.Join(failure, err)
}

// reset reports whether the broker has accepted all the resets.
func (r *rewinder) reset(ctx context.Context, queues []position) (bool, error) {
	all := true
	for _, at := range queues {
		if err := r.checkSession(); err != nil {
			return false, err
		}

		refusal, err := r.reconciler.ports.Consumers.Rewind(ctx, &at.cut.Cut, at.Group, at.target())
		if err != nil {
			return false, err
		}
		if refusal != "" {
			all = false
			r.leaveToOperator(at, refusal)
			continue
		}

		r.markChecked(at)
		r.noteReset(at)
		if at.target() < at.offset() {
			r.loss.Rewound = append(r.loss.Rewound, at.describe())
		}
	}

	return all, nil
}

// leaveToOperator names a group that cannot be moved, if it can miss messages.
// A group that has not reconnected stays unchecked, because its consumer may be
// further than the broker knows.
func (r *rewinder) leaveToOperator(at position, reason string) {
	r.forgetReset(at)

	switch {
	case at.maySkip(r.late):
		r.loss.Groups = append(r.loss.Groups, r.reconciler.forOperator(at, reason))
		r.markChecked(at)
	case at.Online || at.cut.Refilled:
		r.markChecked(at)
	}
}

func (r *rewinder) storedCut(at position) *txn.Cut {
	return &r.loss.Cuts[indexOf(r.loss.Cuts, at.cut.Topic, at.cut.Queue)]
}

func (r *rewinder) markChecked(at position) {
	cut := r.storedCut(at)
	if !slices.Contains(cut.Checked, at.Group) {
		cut.Checked = append(cut.Checked, at.Group)
	}
}
