package repair

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file repeats resets that a restart of the broker has undone.
//
// A broker saves the new offset of a reset within seconds. But it keeps only in
// memory that it has to answer the group's next pull with that offset. After a
// restart, a consumer that has not pulled yet goes on from its old position. So a
// loss keeps each reset until the group has read on, and the broker has had the
// time to save that progress.

// resetTimeout is how long a group can leave a reset untaken before it counts as
// stopped. A stopped group needs only the saved offset.
const resetTimeout = txn.RepairedSpan

// Session is a connection to a broker, with the run that it leads to.
type Session struct {
	Known      txn.KnownBroker
	Connection uint64
}

// runID differs between the runs of a broker. If the broker does not describe
// itself, each comparison counts as a run.
func (s *Session) runID() string {
	return cmp.Or(s.Known.Run, s.Known.NoticedAt.UTC().String())
}

func (r *rewinder) checkSession() error {
	if r.reconciler.ports.Logs.Connection(r.loss.Broker) != r.session.Connection {
		return ErrReconnected
	}
	return nil
}

// RepeatResets repeats the resets of a loss that an earlier run of the broker has
// accepted. It returns the changed loss, or nil if it has done nothing. Review
// does the same, but only after the hold.
func (r *Reconciler) RepeatResets(ctx context.Context, loss *txn.Loss, session Session) (*txn.Loss, error) {
	hasOld := func(cut txn.Cut) bool {
		return slices.ContainsFunc(cut.Resets, func(reset txn.Reset) bool { return reset.Run != session.runID() })
	}
	if loss.Broker != session.Known.Name || !slices.ContainsFunc(loss.Cuts, hasOld) {
		return nil, nil
	}

	return r.withLoss(ctx, loss, session, func(rewinds *rewinder) error { return rewinds.followResets(ctx) })
}

// noteReset keeps a reset that the broker has accepted, unless the queue cannot
// have lost anything.
func (r *rewinder) noteReset(group position) {
	if !group.cut.suspect && !group.isAhead() {
		return
	}

	reset := txn.Reset{
		Group:  group.Group,
		Run:    r.session.runID(),
		From:   group.offset(),
		Offset: group.target(),
		At:     r.comparison.now(),
	}

	cut := r.storedCut(group)
	if i := indexOfReset(cut, group.Group); i >= 0 {
		reset.From = max(reset.From, cut.Resets[i].From)
		cut.Resets[i] = reset
		return
	}

	cut.Resets = append(cut.Resets, reset)
}

func (r *rewinder) forgetReset(group position) {
	cut := r.storedCut(group)
	if i := indexOfReset(cut, group.Group); i >= 0 {
		cut.Resets = slices.Delete(cut.Resets, i, i+1)
	}
}

func indexOfReset(cut *txn.Cut, group string) int {
	return slices.IndexFunc(cut.Resets, func(reset txn.Reset) bool { return reset.Group == group })
}

// followResets forgets the resets that no restart can undo any more, and repeats
// those of earlier runs.
func (r *rewinder) followResets(ctx context.Context) error {
	groups, err := gather(ctx, r.loss.Cuts, r.resetPositions)
	if err != nil {
		return err
	}
	if err := r.checkSession(); err != nil {
		return err
	}

	var undone []position
	for _, group := range groups {
		cut := r.storedCut(group)
		reset := &cut.Resets[indexOfReset(cut, group.Group)]
		sameRun := reset.Run == r.session.runID()

		switch {
		case group.Offset == nil && !group.Denied: // somebody has deleted the group
			r.forgetReset(group)
		case sameRun:
			r.observe(reset, group)
		case reset.Taken && (group.offset() <= reset.Offset || group.offset() > reset.From):
			// Only an offset between these two can date from before the reset.
			r.forgetReset(group)
		default:
			undone = append(undone, group)
		}
	}

	return r.repeat(ctx, undone)
}

// resetPositions returns the position of each group with a reset in the cut. The
// cut of such a position is the offset of the reset.
func (r *rewinder) resetPositions(ctx context.Context, cut txn.Cut) ([]position, error) {
	if len(cut.Resets) == 0 {
		return nil, nil
	}

	groups, err := r.reconciler.ports.Consumers.GroupOffsets(ctx, cut.Topic, cut.Queue)
	if err != nil {
		return nil, err
	}

	list := make([]position, len(cut.Resets))
	for n, reset := range cut.Resets {
		// A nameless group stands for all, if the broker refuses to list them.
		matches := func(g txn.GroupOffset) bool { return g.Group == reset.Group || g.Group == "" }

		var group txn.GroupOffset
		if i := slices.IndexFunc(groups, matches); i >= 0 {
			group = groups[i]
		}
		group.Group = reset.Group

		own := txn.Cut{Topic: cut.Topic, Queue: cut.Queue, Offset: reset.Offset, Time: cut.Time}
		list[n] = position{group, &cutQueue{Cut: own, suspect: true}, math.MaxInt64}
	}

	return list, nil
}

// observe updates a reset of the present run. The broker shows the offset of a
// reset until a pull has taken it, so a higher offset proves that pull.
func (r *rewinder) observe(reset *txn.Reset, group position) {
	age := r.comparison.now().Sub(reset.At).Abs()

	switch {
	case !reset.Taken && group.offset() > reset.Offset:
		reset.Taken = true
		reset.Offset = group.offset()
		reset.At = r.comparison.now()
	case reset.Taken && age > persistTimeout, age > resetTimeout:
		r.forgetReset(group)
	}
}

// repeat resets the groups again. Only a reset that lowers an offset gets an
// audit record.
func (r *rewinder) repeat(ctx context.Context, undone []position) error {
	var unmoved []position
	moved := make(map[string][]position)
	for _, group := range undone {
		switch {
		case r.reconciler.whyImmovable(group) != "":
			r.leaveToOperator(group, r.reconciler.whyImmovable(group))
		case group.target() == group.offset():
			unmoved = append(unmoved, group)
		case r.isTooLate():
			r.leaveToOperator(group, whyTooLate)
		default:
			moved[group.Group] = append(moved[group.Group], group)
		}
	}

	if _, err := r.reset(ctx, unmoved); err != nil {
		return err
	}

	const why = "a restart of the broker may have undone a rewind"
	for _, name := range slices.Sorted(maps.Keys(moved)) {
		if err := r.rewindGroup(ctx, name, moved[name], why); err != nil {
			return err
		}
	}

	return nil
}
