package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file carries out the actions of states.go at the broker. They run side by
// side, because a pass has to end within the lease of the loss. After that time,
// another replica would repeat the moves, and consumers would repeat their messages.

// maxConcurrentGroups is low, because each group also writes an audit record.
const maxConcurrentGroups = 8

// moveAll carries out the steps that move a group.
func (m *mover) moveAll(ctx context.Context, steps []*groupStep) error {
	byGroup := make(map[string][]*groupStep)
	for _, s := range steps {
		byGroup[s.at.Group] = append(byGroup[s.at.Group], s)
	}

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentGroups)
	for _, name := range slices.Sorted(maps.Keys(byGroup)) {
		g.Go(func() error { return m.moveGroup(ctx, name, byGroup[name]) })
	}

	return g.Wait()
}

// moveGroup moves a group in several queues, with one audit record. The fault
// suite reads the queues from the record's reason.
func (m *mover) moveGroup(ctx context.Context, name string, steps []*groupStep) error {
	texts := make([]string, len(steps))
	for i, s := range steps {
		t := s.at.truncation
		texts[i] = fmt.Sprintf("%s %s from %d to %d", t.Topic, t.Queue, s.at.offset(), s.group.Target)
	}
	reason := "the broker has lost the end of its log: " + strings.Join(texts, ", ")

	var failure error
	err := m.reconciler.ports.Store.AuditRewind(ctx, name, reason, func() bool {
		failure = m.carryOutAll(ctx, steps)
		return !slices.ContainsFunc(steps, func(s *groupStep) bool { return !s.hasMoved() })
	})

	return errors.Join(failure, err)
}

func (m *mover) carryOutAll(ctx context.Context, steps []*groupStep) error {
	_, err := gather(ctx, steps, func(ctx context.Context, s *groupStep) ([]struct{}, error) {
		return nil, m.carryOut(ctx, s)
	})
	return err
}

// carryOut calls the broker until the state machine asks for no further call.
// After an error, the next check tries again.
func (m *mover) carryOut(ctx context.Context, s *groupStep) error {
	if err := m.checkSession(); err != nil {
		return err
	}

	for s.due != actionNone && s.due != actionAlert {
		result, refusal, err := m.call(ctx, s)
		if err != nil {
			return err
		}

		s.seen.refusal = cmp.Or(s.seen.refusal, refusal) // an operator gets the first one
		m.advance(s, result)
	}

	return nil
}

// call carries out the action that is due, and returns the broker's answer.
func (m *mover) call(ctx context.Context, s *groupStep) (result event, refusal string, err error) {
	consumers := m.reconciler.ports.Consumers
	truncation := &s.at.truncation.Truncation

	if s.due == actionLower {
		refusal, err = consumers.StoreOffset(ctx, truncation, s.at.Group, s.group.Target)
		switch {
		case errors.Is(err, txn.ErrResetWaits):
			return eventOverruled, "", nil
		case refusal != "":
			return eventLowerRefused, refusal, err
		default:
			return eventLowered, "", err
		}
	}

	refusal, err = consumers.Rewind(ctx, truncation, s.at.Group, s.group.Target)
	switch {
	case refusal != "":
		return eventResetRefused, refusal, err
	case s.due == actionRenew:
		return eventRenewed, "", err
	default:
		return eventReset, "", err
	}
}
