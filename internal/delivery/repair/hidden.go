package repair

import (
	"context"
	"errors"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file observes hidden consumers, which read without a connection of their own,
// as they do behind a proxy. Such a consumer shows by its pulls, or by overwriting a
// lowered offset. Until then, its group looks like a stopped one.

// hiddenGroups returns the groups that have shown a hidden consumer in any queue.
func (m *mover) hiddenGroups() map[string]bool {
	hidden := make(map[string]bool)
	for _, t := range m.loss.Truncations {
		for _, g := range t.Watched {
			if g.Hidden && g.Incarnation == m.session.incarnation() {
				hidden[g.Group] = true
			}
		}
	}

	return hidden
}

// isRunning reports whether the group is known to have a consumer.
func (m *mover) isRunning(at position) bool { return at.isConnected() || m.hidden[at.Group] }

// findHiddenPulls asks the broker whether the groups that look stopped have pulled.
func (m *mover) findHiddenPulls(ctx context.Context, groups []position) error {
	m.hidden = m.hiddenGroups()

	type subscription struct{ group, topic string }
	asked := make(map[subscription]bool)
	var silent []*groupStep
	for _, at := range groups {
		key := subscription{at.Group, at.truncation.Topic}
		if s := m.load(at); s != nil && at.Offset != nil && !m.isRunning(at) && !asked[key] {
			asked[key] = true
			silent = append(silent, s)
		}
	}

	return m.advanceIf(ctx, silent, eventHiddenPull, func(ctx context.Context, at position) (bool, error) {
		return m.reconciler.ports.Consumers.HasHiddenConsumer(ctx, &at.truncation.Truncation, at.Group)
	})
}

// findTakenResets finds the hidden consumers that have got their resets. Their offsets
// cannot show that during the hold, because no message follows the truncation.
func (m *mover) findTakenResets(ctx context.Context, groups []position) error {
	var open []*groupStep
	for _, at := range groups {
		if s := m.load(at); s != nil && s.mayResetWait() {
			open = append(open, s)
		}
	}

	return m.advanceIf(ctx, open, eventResetTaken, m.hasTakenReset)
}

// mayResetWait reports whether the broker may still have a reset for a hidden consumer.
func (s *groupStep) mayResetWait() bool {
	wasReset := s.group.State == txn.GroupMoved && s.group.Incarnation == s.seen.incarnation
	isHidden := !s.at.isConnected() && (s.group.Hidden || s.seen.hidden)
	isAtTarget := s.at.Offset != nil && *s.at.Offset == s.group.Target

	return wasReset && isHidden && isAtTarget
}

// hasTakenReset stores the offset that the group has already, because only the
// answer to that request tells of a waiting reset.
func (m *mover) hasTakenReset(ctx context.Context, at position) (bool, error) {
	if err := m.checkSession(); err != nil {
		return false, err
	}

	refusal, err := m.reconciler.ports.Consumers.StoreOffset(ctx, &at.truncation.Truncation, at.Group, at.offset())
	if errors.Is(err, txn.ErrResetWaits) {
		return false, nil
	}

	return err == nil && refusal == "", err
}

// advanceIf passes an event to the groups for which ask says true. It asks side by side.
func (m *mover) advanceIf(
	ctx context.Context, steps []*groupStep, e event, ask func(context.Context, position) (bool, error),
) error {
	found, err := gather(ctx, steps, func(ctx context.Context, s *groupStep) ([]*groupStep, error) {
		if ok, err := ask(ctx, s.at); err != nil || !ok {
			return nil, err
		}
		return []*groupStep{s}, nil
	})

	for _, s := range found {
		m.advance(s, e)
		m.save(ctx, s)
	}

	return err
}
