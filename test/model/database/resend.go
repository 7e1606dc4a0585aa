package database

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file has the statements of a repair on txsvc.transactions.

// forOperators has the methods of repair.Store that only an operator's
// commands call. The model has no operator, and leaves them nil.
type forOperators interface {
	SentRow(ctx context.Context, id string) ([]txn.Sent, error)
	Unsent(ctx context.Context, since time.Time) (int64, error)
	MessageIDs(ctx context.Context, ids []string) (map[string]string, error)
	DeletedUntil(ctx context.Context) (time.Time, error)
	HandleLosses(ctx context.Context, before time.Time) error
}

// Now implements repair.Store.
func (s *Store) Now(ctx context.Context) (time.Time, error) {
	return statement(ctx, s, "now", "", s.d.now)
}

func (r *Row) isSent() bool { return r.Tracked || r.Delivery == txn.DeliveryDelivered }

func (r *Row) sentAt() time.Time { return later(r.CreatedAt, later(r.DecidedAt, r.DeliveredAt)) }

// SentPage implements repair.Store.
func (s *Store) SentPage(ctx context.Context, q txn.SentQuery) ([]txn.Sent, time.Time, error) {
	page, err := statement(ctx, s, "sent", q.Broker, func() (page []txn.Sent) {
		rows := s.d.where(func(r *Row) bool {
			inSpan := !r.sentAt().Before(q.Since) && r.sentAt().Before(q.Until)
			return r.isSent() && r.Route.Queue.Broker == q.Broker && inSpan
		})
		slices.SortStableFunc(rows, func(a, b *Row) int {
			return cmp.Or(a.sentAt().Compare(b.sentAt()), cmp.Compare(a.Line, b.Line))
		})

		for _, r := range rows {
			page = append(page, txn.Sent{
				ID: r.ID, UniqKey: r.MessageID, Topic: r.Topic, Queue: r.Route.Queue, Epoch: r.Epoch,
				At: r.sentAt(), Earliest: r.CreatedAt, Confirmed: !r.Tracked || s.d.isVisible(r), HasBody: true,
			})
		}
		return page
	})

	return page, q.Until, err
}

// LastSent implements repair.Store.
func (s *Store) LastSent(ctx context.Context, broker string, since, until time.Time) ([]txn.Sent, error) {
	page, _, err := s.SentPage(ctx, txn.SentQuery{
		Reconciliation: txn.Reconciliation{Since: since, Until: until},
		Broker:         broker,
	})
	return page[max(len(page)-1, 0):], err
}

// BusyTopic implements repair.Store. A schedule has few messages, so one is enough.
func (s *Store) BusyTopic(ctx context.Context, broker string, since, until time.Time, _ int) (string, error) {
	last, err := s.LastSent(ctx, broker, since, until)
	if len(last) == 0 {
		return "", err
	}

	return last[0].Topic, err
}

// Resend implements repair.Store.
func (s *Store) Resend(ctx context.Context, lost []txn.Sent, _, _ string) (int64, error) {
	return statement(ctx, s, "resend", lost[0].ID, func() (n int64) {
		for i := range lost {
			r := s.d.rows[lost[i].ID]
			if r == nil || !r.isSent() || r.Epoch != lost[i].Epoch {
				continue
			}

			r.Tracked = false
			r.Delivery = txn.DeliveryPending
			r.DeliveredAt = time.Time{}
			r.Outbox = true
			r.Half.CommitLogOffset = txn.NoHalf
			r.Half.QueueOffset = txn.NoHalf
			r.Attempts = 0
			r.Lease = r.CreatedAt
			r.Epoch++
			r.ResentAt = s.d.now().Add(time.Duration(i))

			s.w.Trace(s.life.Name, "makes %s pending again", r.ID)
			n++
		}
		s.d.flush()

		return n
	})
}

// Doubt implements repair.Store.
func (s *Store) Doubt(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}

	return s.write(ctx, "doubt", ids[0], func() {
		for _, r := range s.d.where(func(r *Row) bool { return slices.Contains(ids, r.ID) }) {
			r.makeExplicit()
		}
	})
}

// Unsettled implements repair.Store.
func (s *Store) Unsettled(ctx context.Context, broker string, before time.Time) ([]txn.Unsettled, error) {
	return statement(ctx, s, "in doubt", broker, func() (list []txn.Unsettled) {
		for _, r := range s.d.where((*Row).isExplicitPending) {
			u := txn.Unsettled{Topic: r.Topic, QueueID: r.Route.Queue.ID, Lost: !r.ResentAt.IsZero()}
			u.InDoubt = r.Attempts > 0 || !r.Outbox || u.Lost && r.ResentAt.Before(before)

			if (u.InDoubt || u.Lost) && r.Route.Queue.Broker == broker && r.DecidedAt.Before(before) {
				list = append(list, u)
			}
		}

		for topic, sender := range s.d.senders {
			if sender.routes != nil {
				list = append(list, txn.Unsettled{Topic: topic, QueueID: -1, InDoubt: true})
			}
		}
		return list
	})
}

// AllTopics implements repair.Store. The model has only one service.
func (*Store) AllTopics(context.Context) (all, noRewind []string, err error) { return nil, nil, nil }

// resent returns the broker's pending rows that Resend has changed, in its order.
func (d *Database) resent(broker string) []*Row {
	rows := d.where(func(r *Row) bool {
		return r.isExplicitPending() && r.Route.Queue.Broker == broker && !r.ResentAt.IsZero()
	})
	slices.SortFunc(rows, func(a, b *Row) int { return a.ResentAt.Compare(b.ResentAt) })

	return rows
}

// ResentIDs implements repair.Store.
func (s *Store) ResentIDs(ctx context.Context, broker string, noticedAt time.Time) ([]string, error) {
	return statement(ctx, s, "resent", broker, func() (ids []string) {
		for _, r := range s.d.resent(broker) {
			if r.ResentAt.Before(noticedAt) {
				r.Attempts = max(r.Attempts, 1)
			}
			ids = append(ids, r.ID)
		}
		return ids
	})
}

// ClaimResent implements repair.Store.
func (s *Store) ClaimResent(ctx context.Context, broker string, ids []string) ([]txn.Claim, error) {
	return s.claim(ctx, "resent "+broker, func() (rows []*Row) {
		for _, r := range s.d.resent(broker) {
			waits := r.Ordered && slices.ContainsFunc(s.d.rowsAhead(r), func(other *Row) bool {
				return !slices.Contains(rows, other)
			})
			if slices.Contains(ids, r.ID) && s.d.isDue(r) && !waits {
				rows = append(rows, r)
			}
		}
		return rows
	})
}
