package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file carries out the moves of consumer groups. They run side by side, because
// a pass has to end within the lease of the loss. After that time, another replica
// would repeat the moves, and consumers would repeat their messages.

// maxConcurrentGroups is low, because each group also writes an audit record.
const maxConcurrentGroups = 8

// move takes one group back in one queue.
type move struct {
	position
	watched *txn.WatchedGroup // no other move has the same
	pins    bool              // a reset pins the group; see pin.go

	result  moveResult
	refusal string // with moveRefused
}

type moveResult int

const (
	moveOpen moveResult = iota // not tried, or failed; the next look tries again
	moveDone
	moveRefused
	moveOverruled // an operator has chosen the group's offset
)

// moveAll moves groups that the loss watches, and notes the results in the loss.
func (r *rewinder) moveAll(ctx context.Context, due []position) error {
	moves := make([]*move, len(due))
	byGroup := make(map[string][]*move)
	for i, at := range due {
		w := r.watched(at)
		moves[i] = &move{position: at, watched: w, pins: at.DropsResets && !r.holdProtects(w, at)}
		byGroup[at.Group] = append(byGroup[at.Group], moves[i])
	}

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentGroups)
	for _, name := range slices.Sorted(maps.Keys(byGroup)) {
		g.Go(func() error { return r.moveGroup(ctx, name, byGroup[name]) })
	}
	err := g.Wait()

	// A result can remove a watched group, so no move may still point to one.
	for _, m := range moves {
		r.noteResult(ctx, m)
	}

	return err
}

// moveGroup moves a group in several queues, with one audit record.
func (r *rewinder) moveGroup(ctx context.Context, name string, moves []*move) error {
	texts := make([]string, len(moves))
	for i, m := range moves {
		texts[i] = fmt.Sprintf("%s %s from %d to %d", m.cut.Topic, m.cut.Queue, m.offset(), m.watched.Target)
	}
	reason := "the broker has lost the end of its log: " + strings.Join(texts, ", ")

	var failure error
	err := r.reconciler.ports.Store.AuditRewind(ctx, name, reason, func() bool {
		_, failure = gather(ctx, moves, func(ctx context.Context, m *move) ([]struct{}, error) {
			return nil, r.carryOut(ctx, m)
		})
		return !slices.ContainsFunc(moves, func(m *move) bool { return m.result != moveDone })
	})

	return errors.Join(failure, err)
}

// carryOut sets the result of a move.
func (r *rewinder) carryOut(ctx context.Context, m *move) error {
	if err := r.checkSession(); err != nil {
		return err
	}

	refusal, err := r.lowerOrReset(ctx, m)
	switch {
	case errors.Is(err, txn.ErrResetWaits):
		m.result = moveOverruled
	case err != nil:
		return err
	case refusal != "":
		m.result = moveRefused
		m.refusal = refusal
	default:
		m.result = moveDone
	}

	return nil
}

func (r *rewinder) noteResult(ctx context.Context, m *move) {
	switch m.result {
	case moveOpen:
	case moveOverruled:
		r.stopWatching(m.position)
	case moveRefused:
		r.noteRefusal(ctx, m.position, m.refusal)
	case moveDone:
		isListed := slices.ContainsFunc(r.loss.Rewound, func(g txn.GroupAhead) bool {
			return g.Group == m.Group && g.Topic == m.cut.Topic && g.Queue == m.cut.Queue
		})
		if !isListed {
			r.loss.Rewound = append(r.loss.Rewound, m.describe())
		}
	}
}

// lowerOrReset prefers to lower the offset of a stopped group, because a reset would
// wait in the broker, and override a later seek. It returns txn.ErrResetWaits if an
// operator has reset a stopped group to an offset beyond the cut.
func (r *rewinder) lowerOrReset(ctx context.Context, m *move) (refusal string, err error) {
	if m.isConnected() || m.offset() <= m.watched.TruncationOffset {
		return r.reset(ctx, m)
	}

	// The broker tells of an operator's reset only when it gets an offset to store.
	hasOverwritten := r.since(m.watched.LoweredAt) < 3*reportInterval
	refusal, err = r.lower(ctx, m)

	switch {
	case err != nil:
		return "", err
	case hasOverwritten || r.hidden[m.Group]:
		m.watched.Hidden = true
		return r.reset(ctx, m)
	case refusal == "":
		return "", nil
	}

	// Access control 1.0 demands a right for storing an offset, and none for a reset.
	if second, err := r.reset(ctx, m); err != nil || second == "" {
		return "", err
	}

	return refusal, nil
}

func (r *rewinder) lower(ctx context.Context, m *move) (refusal string, err error) {
	refusal, err = r.reconciler.ports.Consumers.StoreOffset(ctx, &m.cut.Truncation, m.Group, m.watched.Target)
	if err == nil && refusal == "" {
		m.watched.LoweredAt = r.comparison.now()
	}

	return refusal, err
}

func (r *rewinder) reset(ctx context.Context, m *move) (refusal string, err error) {
	refusal, err = r.reconciler.ports.Consumers.Rewind(ctx, &m.cut.Truncation, m.Group, m.watched.Target)
	if err != nil || refusal != "" {
		return refusal, err
	}

	m.watched.ResetsLeft = max(m.watched.ResetsLeft-1, 0)
	m.watched.ResetTaken = false
	m.watched.Pinned = m.pins

	// For a hidden consumer, the reset takes the place of a join, which the broker
	// does not see.
	if m.pins || r.isHidden(m.watched) {
		r.disturb(m.watched)
	}

	return "", nil
}
