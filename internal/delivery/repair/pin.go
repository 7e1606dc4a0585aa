package repair

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file moves the groups of rocketmq-client-go once new messages follow the cut.
// No fixed number of resets is enough for that client. It can drop a reset that it has
// received, and it can forget a running pull, which keeps reporting its old position.
//
// But the client pauses for 10 s after each reset. So the service pins such a group at
// its target: it renews the reset at each look. Each pull with an old position then
// either takes a reset and ends, or shows its position. Once no old position has shown
// for pinTime, only pulls that begin at the target are left.

const (
	// pinTime is longer than a pull can stay in the broker, which is 25 s.
	pinTime = 30 * time.Second

	// maxPins is how often a pinned group may get beyond the cut before it is left to
	// an operator. A consumer that does not pause would repeat its messages for ever.
	maxPins = 6
)

func isPinned(w *txn.WatchedGroup, at position) bool { return w.Pinned && at.DropsResets }

func hasPins(cut txn.Truncation) bool {
	return slices.ContainsFunc(cut.Watched, func(w txn.WatchedGroup) bool { return w.Pinned && len(w.Consumers) > 0 })
}

// escapesPin reports whether the group has used up its pins, and is beyond the cut again.
func escapesPin(w *txn.WatchedGroup, at position) bool {
	return isPinned(w, at) && w.ResetsLeft == 0 && at.offset() > w.TruncationOffset
}

// renewPins renews the resets of pinned groups that are not beyond the cut. That moves
// no group, so it needs no audit record.
func (r *rewinder) renewPins(ctx context.Context, groups []position) error {
	moves := make([]*move, len(groups))
	for i, at := range groups {
		moves[i] = &move{position: at, watched: r.watched(at)}
	}

	_, err := gather(ctx, moves, func(ctx context.Context, m *move) ([]struct{}, error) {
		return nil, r.renewPin(ctx, m)
	})

	return err
}

func (r *rewinder) renewPin(ctx context.Context, m *move) error {
	w := m.watched

	// A group before its target has been reset by an operator, and must not go forward.
	if m.offset() >= w.Target {
		if err := r.checkSession(); err != nil {
			return err
		}

		refusal, err := r.reconciler.ports.Consumers.Rewind(ctx, &m.cut.Truncation, m.Group, w.Target)
		w.Refusal = refusal
		if err != nil || refusal != "" {
			return err
		}
	}

	if r.since(w.DisturbedAt) >= pinTime {
		w.Pinned = false
		w.ResetsLeft = 0
	}

	return nil
}
