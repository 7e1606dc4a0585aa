package database

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file has the tables txsvc.brokers and txsvc.losses; see repair.Store.

// lossRow is a row of txsvc.losses.
type lossRow struct {
	txn.Loss
	reviewAt time.Time
}

// stateAfterRepair returns what is left to do once all messages are visible.
func (l *lossRow) stateAfterRepair() txn.LossState {
	switch {
	case len(l.Groups) > 0:
		return txn.LossGroupsAhead
	case len(l.Unreadable) > 0:
		return txn.LossUnchecked
	default:
		return txn.LossRepaired
	}
}

// isEmpty reports whether the comparison has found nothing after all.
func (l *lossRow) isEmpty() bool {
	return l.Missing == 0 && len(l.Groups)+len(l.Rewound)+len(l.Truncations)+len(l.Unreadable) == 0
}

// cloneLoss returns a copy that shares no slice with the original.
func cloneLoss(l *txn.Loss) txn.Loss {
	c := *l
	c.Groups = slices.Clone(l.Groups)
	c.Rewound = slices.Clone(l.Rewound)
	c.Unreadable = slices.Clone(l.Unreadable)
	c.Truncations = slices.Clone(l.Truncations)
	for i := range c.Truncations {
		c.Truncations[i].Done = slices.Clone(c.Truncations[i].Done)
		c.Truncations[i].Watched = slices.Clone(c.Truncations[i].Watched)
		for n, w := range c.Truncations[i].Watched {
			c.Truncations[i].Watched[n].Consumers = slices.Clone(w.Consumers)
		}
	}

	return c
}

// write simulates a durable statement without a result.
func (s *Store) write(ctx context.Context, op, subject string, execute func()) error {
	_, err := statement(ctx, s, op, subject, func() struct{} {
		execute()
		s.d.flush()
		return struct{}{}
	})

	return err
}

// KnowIncarnations stores the brokers' incarnations, as earlier replicas would have done.
func (d *Database) KnowIncarnations(incarnations map[string]string) {
	for name, incarnation := range incarnations {
		d.brokers[name] = txn.KnownBroker{Name: name, Incarnation: incarnation, SeenAt: d.now(), KnownSince: d.now().Add(-time.Minute)}
	}
}

// HasCompared reports whether these incarnations are compared completely.
func (d *Database) HasCompared(incarnations map[string]string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	for name, incarnation := range incarnations {
		if known := d.brokers[name]; known.Incarnation != incarnation || known.Comparing {
			return false
		}
	}

	for _, l := range d.losses {
		for _, truncation := range l.Truncations {
			if slices.ContainsFunc(truncation.Watched, func(w txn.WatchedGroup) bool { return w.Incarnation != incarnations[l.Broker] }) {
				return false
			}
		}
	}

	return !slices.ContainsFunc(d.losses, func(l *lossRow) bool { return len(l.Unreadable) > 0 })
}

// WatchesGroups reports whether the service may still move a consumer group.
func (d *Database) WatchesGroups() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	return slices.ContainsFunc(d.losses, func(l *lossRow) bool { return len(l.Truncations) > 0 })
}

// NamedGroups returns the groups that the service has left to an operator.
func (d *Database) NamedGroups() (groups []txn.GroupAhead) {
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, l := range d.losses {
		groups = append(groups, l.Groups...)
	}
	return groups
}

// predatesComparison reports whether a confirmation is too old to be stored.
func (d *Database) predatesComparison(r *Row, confirmed time.Time) bool {
	noticed := d.brokers[r.Route.Queue.Broker].NoticedAt
	return !noticed.IsZero() && noticed.After(confirmed)
}

// RecordIncarnation implements repair.Store.
func (s *Store) RecordIncarnation(
	ctx context.Context, name, incarnation string, unseen time.Duration, leftOther time.Time,
) (bool, error) {
	return statement(ctx, s, "notice", name, func() bool {
		defer s.d.flush()

		now := s.d.now()
		b, known := s.d.brokers[name]
		if !known {
			s.d.brokers[name] = txn.KnownBroker{Name: name, Incarnation: incarnation, SeenAt: now, KnownSince: s.d.aLeaseAgo()}
			return true
		}

		usedOther := !leftOther.IsZero() && !b.NoticedAt.IsZero() && b.NoticedAt.Before(s.d.onOwnClock(leftOther))
		seenLately := b.Comparing || now.Sub(b.SeenAt) <= unseen
		if b.Incarnation == incarnation && incarnation != "" && seenLately && !usedOther {
			return false
		}

		if compared := later(b.NoticedAt, b.KnownSince); b.Incarnation == incarnation && usedOther && compared.Before(b.SeenAt) {
			b.SeenAt = compared
		}
		b.IncarnationChanged = b.Incarnation != incarnation || !leftOther.IsZero() || b.Comparing && b.IncarnationChanged
		b.Incarnation = incarnation
		b.Comparing = true
		b.NoticedAt = now
		s.d.brokers[name] = b
		s.w.Trace(s.life.Name, "asks for a comparison with %s", name)

		return true
	})
}

// TouchIncarnation implements repair.Store. It returns the row as it was before, and skips
// changes of less than a second.
func (s *Store) TouchIncarnation(ctx context.Context, name, incarnation string, at time.Time) (txn.KnownBroker, error) {
	return statement(ctx, s, "see", name, func() txn.KnownBroker {
		before, known := s.d.brokers[name]
		seenAt := s.d.onOwnClock(at)
		if known && before.Incarnation == incarnation && !before.Comparing && seenAt.Sub(before.SeenAt) > time.Second {
			b := before
			b.SeenAt = seenAt
			s.d.brokers[name] = b
		}

		before.NoticedAt = later(before.NoticedAt, before.KnownSince)
		return before
	})
}

// EndComparison implements repair.Store.
func (s *Store) EndComparison(ctx context.Context, l txn.Loss) error {
	return s.write(ctx, "compared", l.Broker, func() {
		if b := s.d.brokers[l.Broker]; b.Comparing && b.NoticedAt.Equal(l.NoticedAt) {
			b.Comparing = false
			b.SeenAt = b.NoticedAt
			if l.State == txn.LossWaiting {
				b.KnownSince = b.NoticedAt
			}
			s.d.brokers[l.Broker] = b
			s.w.Trace(s.life.Name, "ends the comparison with %s", l.Broker)
		}
	})
}

func (d *Database) loss(broker string, noticedAt time.Time) *lossRow {
	for _, l := range d.losses {
		if l.Broker == broker && l.NoticedAt.Equal(noticedAt) {
			return l
		}
	}
	return nil
}

// RecordLoss implements repair.Store.
func (s *Store) RecordLoss(ctx context.Context, loss *txn.Loss) error {
	l := cloneLoss(loss)
	l.Groups = nil
	l.Rewound = nil
	l.Truncations = nil

	return s.write(ctx, "record", l.Broker, func() {
		row := s.d.loss(l.Broker, l.NoticedAt)
		if row == nil {
			s.d.losses = append(s.d.losses, &lossRow{Loss: l})
			return
		}

		if row.Missing == 0 || l.Missing > 0 && l.From.Before(row.From) {
			row.From = l.From
		}
		row.Until = later(row.Until, l.Until)

		// Each comparison finds the messages without a body again.
		if row.State != txn.LossWaiting {
			row.State = l.State
			row.Missing += l.Missing - min(row.WithoutBody, l.WithoutBody)
		}
		row.WithoutBody = max(row.WithoutBody, l.WithoutBody)

		if l.Unreadable != nil {
			row.Unreadable = l.Unreadable
		}
	})
}

// ClaimLoss implements repair.Store.
func (s *Store) ClaimLoss(
	ctx context.Context, broker string, noticedAt time.Time, lease time.Duration,
) (*txn.Loss, error) {
	return statement(ctx, s, "claim loss", broker, func() *txn.Loss {
		row := s.d.loss(broker, noticedAt)
		if row == nil || row.reviewAt.After(s.d.now()) {
			return nil
		}

		row.reviewAt = s.d.now().Add(lease)
		l := cloneLoss(&row.Loss)
		l.ReviewDue = true
		return &l
	})
}

// ReleaseLoss implements repair.Store.
func (s *Store) ReleaseLoss(ctx context.Context, loss *txn.Loss, pause time.Duration) error {
	l := cloneLoss(loss)

	return s.write(ctx, "release loss", l.Broker, func() {
		row := s.d.loss(l.Broker, l.NoticedAt)
		row.Groups = l.Groups
		row.Rewound = l.Rewound
		row.Truncations = l.Truncations
		row.Unreadable = l.Unreadable
		row.reviewAt = s.d.now().Add(pause)
		if row.State != txn.LossRepairing && row.State != txn.LossWaiting {
			row.State = row.stateAfterRepair()
		}
	})
}

// Losses implements repair.Store.
func (s *Store) Losses(ctx context.Context) ([]txn.Loss, error) {
	return statement(ctx, s, "losses", "", func() (list []txn.Loss) {
		for _, row := range s.d.losses {
			if row.isEmpty() {
				continue
			}

			l := cloneLoss(&row.Loss)
			l.ReviewDue = len(l.Truncations)+len(l.Unreadable) > 0 && !row.reviewAt.After(s.d.now())
			list = append(list, l)
		}

		slices.SortFunc(list, func(a, b txn.Loss) int {
			return cmp.Or(b.NoticedAt.Compare(a.NoticedAt), cmp.Compare(a.Broker, b.Broker))
		})
		return list
	})
}

// OpenLosses implements repair.Store.
func (s *Store) OpenLosses(ctx context.Context) ([]txn.Loss, error) {
	all, err := s.Losses(ctx)
	for i := range all {
		if !all[i].ReviewDue {
			all[i].Rewound = nil
		}
	}

	return slices.DeleteFunc(all, func(l txn.Loss) bool { return !l.IsOpen() }), err
}

// LossesOf implements repair.Store.
func (s *Store) LossesOf(ctx context.Context, broker string, since time.Time) ([]txn.Loss, error) {
	all, err := s.Losses(ctx)
	return slices.DeleteFunc(all, func(l txn.Loss) bool {
		isOver := l.NoticedAt.Before(since) && len(l.Truncations) == 0
		return l.Broker != broker || isOver
	}), err
}

// EndRepairs implements repair.Store.
func (s *Store) EndRepairs(ctx context.Context) error {
	return s.write(ctx, "end repairs", "", func() {
		for _, l := range s.d.losses {
			waits := slices.ContainsFunc(s.d.resent(l.Broker), func(r *Row) bool { return !r.ResentAt.Before(l.NoticedAt) })
			if l.State == txn.LossRepairing && !s.d.brokers[l.Broker].Comparing && !waits {
				l.State = l.stateAfterRepair()
			}
		}
	})
}

// AuditRewind implements repair.Store. The model keeps no audit records.
func (s *Store) AuditRewind(ctx context.Context, group, _ string, rewind func() bool) error {
	err := s.write(ctx, "audit", group, func() {})
	if err == nil {
		rewind()
	}
	return err
}
