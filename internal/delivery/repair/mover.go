package repair

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file connects the state machine of states.go to a loss. It builds the
// observations, and records the new states in the loss.

// Session is a connection to a broker, with the incarnation that it leads to.
type Session struct {
	Known      txn.KnownBroker
	Connection uint64
}

// incarnation differs between the incarnations of a broker. If the broker does not
// describe itself, each comparison counts as a new one.
func (s *Session) incarnation() string {
	return cmp.Or(s.Known.Incarnation, s.Known.NoticedAt.UTC().String())
}

// mover moves consumer groups back to the truncations of a claimed loss.
type mover struct {
	reconciler *Reconciler
	comparison *comparison

	loss    *txn.Loss
	session Session
	hidden  map[string]bool // see hiddenGroups
}

// since is never negative, so that a clock that was set back prolongs no wait.
func (m *mover) since(t time.Time) time.Duration { return m.comparison.now().Sub(t).Abs() }

func (m *mover) checkSession() error {
	if m.reconciler.ports.Logs.Connection(m.loss.Broker) != m.session.Connection {
		return ErrReconnected
	}
	return nil
}

// checkGroups takes each group to its next state, and carries out the actions.
func (m *mover) checkGroups(ctx context.Context, groups []position) error {
	if err := m.checkSession(); err != nil {
		return err
	}
	_, noRewind, err := m.reconciler.topics(ctx)
	if err != nil {
		return err
	}

	m.hidden = m.hiddenGroups()
	var renewals, moves []*groupStep
	for _, at := range groups {
		s := m.load(at)
		if s == nil {
			continue
		}

		s.seen.refusal = m.whyForbidden(at, noRewind)
		m.advance(s, eventChecked)

		switch s.due {
		case actionLower, actionReset:
			moves = append(moves, s)
		case actionRenew:
			renewals = append(renewals, s)
		case actionNone, actionAlert:
			m.save(ctx, s)
		}
	}

	// A renewal moves no group, so it needs no audit record.
	err = errors.Join(m.carryOutAll(ctx, renewals), m.moveAll(ctx, moves))
	for _, s := range slices.Concat(renewals, moves) {
		m.save(ctx, s)
	}

	return err
}

// whyForbidden returns why the service must not move a group in any state, or "".
func (m *mover) whyForbidden(at position, noRewind []string) string {
	switch {
	case at.Broadcasting:
		return "the group is broadcasting, and a reset reaches only one of its consumers"
	case slices.Contains(noRewind, at.truncation.Topic):
		return "the topic has rewind_consumers: false"
	case at.truncation.State == txn.TruncationUnproven:
		return "the repair has failed before it noted which queues have lost messages"
	case m.isTooLate():
		return "the loss is more than ten minutes old"
	default:
		return at.Detail
	}
}

// isTooLate reports whether a move would repeat too many messages. The queues of
// an empty store begin only when an operator has created the topics.
func (m *mover) isTooLate() bool {
	isHeld := m.session.Known.Comparing
	return !isHeld && !m.awaitsTopics() && m.since(m.loss.NoticedAt) > txn.RepairedSpan
}

func (m *mover) awaitsTopics() bool { return m.loss.EmptyStore && m.loss.State == txn.LossWaiting }

// groupStep is the work on one group in one queue. It has a copy of the group's state,
// so steps can run side by side.
type groupStep struct {
	at    position
	group txn.WatchedGroup
	seen  observation
	due   action
}

// hasMoved reports whether the step has ended with a move.
func (s *groupStep) hasMoved() bool {
	return s.due == actionNone && (s.seen.event == eventLowered || s.seen.event == eventReset)
}

// load begins a step. It returns nil if the queue has no proven loss, or if the
// group is done.
func (m *mover) load(at position) *groupStep {
	stored := findProven(m.loss.Truncations, at.truncation.topicQueue())
	if stored == nil || slices.Contains(stored.Done, at.Group) {
		return nil
	}

	group := startWatching(at.Group, stored.Offset, stored.Offset)
	if i := indexOfGroup(stored.Watched, at.Group); i >= 0 {
		group = stored.Watched[i]
	}

	return &groupStep{at: at, group: group, seen: observation{
		incarnation:      m.session.incarnation(),
		truncationOffset: stored.Offset,
		end:              at.end,
		held:             stored.State == txn.TruncationHeld,
		refilled:         stored.Refilled,
		offset:           at.offset(),
		offsetUnknown:    at.Offset == nil,
		consumers:        at.Consumers,
		dropsResets:      at.DropsResets,
		hidden:           m.hidden[at.Group],
	}}
}

// advance passes an event to the state machine.
func (m *mover) advance(s *groupStep, e event) {
	s.seen.event = e
	s.seen.now = m.comparison.now()
	s.group, s.due = nextState(s.group, s.seen)
}

// save records the result of a step in the loss.
func (m *mover) save(ctx context.Context, s *groupStep) {
	stored := findProven(m.loss.Truncations, s.at.truncation.topicQueue())

	switch i := indexOfGroup(stored.Watched, s.group.Group); {
	case s.group.State == txn.GroupDone:
		stored.Done = append(stored.Done, s.group.Group)
		if i >= 0 {
			stored.Watched = slices.Delete(stored.Watched, i, i+1)
		}
	case i >= 0:
		stored.Watched[i] = s.group
	default:
		stored.Watched = append(stored.Watched, s.group)
	}

	if s.due == actionAlert {
		m.loss.Groups = append(m.loss.Groups, m.reconciler.forOperator(ctx, s.at, s.group.Target, s.group.Refusal))
	}
	if s.hasMoved() && !slices.ContainsFunc(m.loss.Rewound, s.at.matches) {
		m.loss.Rewound = append(m.loss.Rewound, s.at.describe())
	}
}

func indexOfGroup(groups []txn.WatchedGroup, name string) int {
	return slices.IndexFunc(groups, func(g txn.WatchedGroup) bool { return g.Group == name })
}
