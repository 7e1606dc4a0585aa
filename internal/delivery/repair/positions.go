package repair

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file reads where consumer groups are. After a loss, the broker reuses
// offsets that a group may have passed already. The broker's offset of a group is
// only a lower bound, because a running consumer can be further.

// position is a consumer group in a queue that may have been truncated.
type position struct {
	txn.GroupOffset
	truncation *candidate
	end        int64 // of the queue, read after the group's offset
}

// offset returns the group's offset, or the truncation's if it is not known.
func (at position) offset() int64 {
	if at.Offset == nil {
		return at.truncation.Offset
	}
	return *at.Offset
}

// isConnected reports whether the broker sees a consumer of the group. It does not
// see those behind a proxy.
func (at position) isConnected() bool { return len(at.Consumers) > 0 }

// isBeyondEnd reports whether the group has read more than the queue has, which
// proves a loss.
func (at position) isBeyondEnd() bool { return at.Offset != nil && *at.Offset > at.end }

func (at position) describe() txn.GroupAhead {
	return txn.GroupAhead{
		Group:            at.Group,
		Topic:            at.truncation.Topic,
		Queue:            at.truncation.Queue,
		Offset:           at.offset(),
		TruncationOffset: at.truncation.Offset,
	}
}

// matches reports whether g describes the same group in the same queue.
func (at position) matches(g txn.GroupAhead) bool {
	return g.Group == at.Group && g.Topic == at.truncation.Topic && g.Queue == at.truncation.Queue
}

// forOperator describes a group, with the command that moves it to the target.
func (r *Reconciler) forOperator(ctx context.Context, at position, target int64, reason string) txn.GroupAhead {
	group := at.describe()
	group.Reason = reason
	group.Command = r.ports.Consumers.RewindCommand(ctx, &at.truncation.Truncation, at.Group, target)

	return group
}

// positions returns the groups in the queues, except those that have not begun
// to read.
func (r *Reconciler) positions(ctx context.Context, candidates []*candidate) ([]position, error) {
	return gather(ctx, candidates, func(ctx context.Context, c *candidate) ([]position, error) {
		groups, err := r.ports.Consumers.GroupOffsets(ctx, c.Topic, c.Queue)
		if err != nil || len(groups) == 0 {
			return nil, err
		}
		end, err := r.ports.Logs.Offset(ctx, c.Topic, c.Queue, time.Time{})
		if err != nil {
			return nil, err
		}

		var list []position
		for _, group := range groups {
			if group.Offset != nil || group.Broadcasting || group.Denied {
				list = append(list, position{group, c, end})
			}
		}

		return list, nil
	})
}
