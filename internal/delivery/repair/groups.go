package repair

import (
	"context"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file reads where consumer groups are. After a loss, the broker reuses
// offsets that a group may have passed already. The broker's offset of a group is
// only a lower bound, because a running consumer can be further.

// reportInterval is the interval at which RocketMQ's clients send their offsets to
// the broker.
const reportInterval = 5 * time.Second

// position is a consumer group in a queue with a cut.
type position struct {
	txn.GroupOffset
	cut *cutQueue
	end int64 // of the queue, read after the group's offset
}

// offset returns the group's offset, or the cut if the offset is not known.
func (at position) offset() int64 {
	if at.Offset == nil {
		return at.cut.Offset
	}
	return *at.Offset
}

// isConnected reports whether the broker sees a consumer of the group. It does not
// see those behind a proxy.
func (at position) isConnected() bool { return len(at.Consumers) > 0 }

// provesLoss reports whether the group has read more than the queue has.
func (at position) provesLoss() bool { return at.Offset != nil && *at.Offset > at.end }

func (at position) describe() txn.GroupAhead {
	return txn.GroupAhead{
		Group:            at.Group,
		Topic:            at.cut.Topic,
		Queue:            at.cut.Queue,
		Offset:           at.offset(),
		TruncationOffset: at.cut.Offset,
	}
}

// forOperator describes a group, with the command that moves it to the target.
func (r *Reconciler) forOperator(ctx context.Context, at position, target int64, reason string) txn.GroupAhead {
	group := at.describe()
	group.Reason = reason
	group.Command = r.ports.Consumers.RewindCommand(ctx, &at.cut.Truncation, at.Group, target)

	return group
}

// positions returns the groups in the queues, except those that have not begun
// to read.
func (r *Reconciler) positions(ctx context.Context, cuts []*cutQueue) ([]position, error) {
	return gather(ctx, cuts, func(ctx context.Context, cut *cutQueue) ([]position, error) {
		groups, err := r.ports.Consumers.GroupOffsets(ctx, cut.Topic, cut.Queue)
		if err != nil || len(groups) == 0 {
			return nil, err
		}
		end, err := r.ports.Logs.Offset(ctx, cut.Topic, cut.Queue, time.Time{})
		if err != nil {
			return nil, err
		}

		var list []position
		for _, group := range groups {
			if group.Offset != nil || group.Broadcasting || group.Denied {
				list = append(list, position{group, cut, end})
			}
		}

		return list, nil
	})
}
