package database

import (
	"cmp"
	"context"
	"maps"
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
	DeletedUntil(ctx context.Context) (time.Time, error)
	HandleLosses(ctx context.Context, before time.Time) error
}

// Now implements repair.Store.
func (s *Store) Now(ctx context.Context) (time.Time, error) {
	return statement(ctx, s, "now", "", s.d.now)
}

func (r *Row) isSent() bool { return r.Tracked || r.Delivery == txn.DeliveryDelivered }

func (r *Row) sentAt() time.Time { return later(r.CreatedAt, later(r.DecidedAt, r.DeliveredAt)) }

// earliest returns the value of txn.Sent.Earliest.
func (r *Row) earliest() time.Time {
	if r.Attempts > 1 || r.DeliveredAt.IsZero() {
		return r.DecidedAt
	}
	return r.sentAt()
}

// SentPage implements repair.Store. It has none of an operator's filters.
func (s *Store) SentPage(ctx context.Context, q txn.SentQuery) ([]txn.Sent, time.Time, error) {
	page, err := statement(ctx, s, "sent", q.Broker, func() (page []txn.Sent) {
		rows := s.d.where(func(r *Row) bool {
			inSpan := !r.sentAt().Before(q.Since) && r.sentAt().Before(q.Until)
			return r.isSent() && (q.Broker == "" || r.Route.Queue.Broker == q.Broker) && inSpan
		})
		slices.SortStableFunc(rows, func(a, b *Row) int {
			return cmp.Or(a.sentAt().Compare(b.sentAt()), cmp.Compare(a.Seq, b.Seq))
		})

		for _, r := range rows {
			page = append(page, txn.Sent{
				ID: r.ID, UniqKey: r.MessageID, Topic: r.Topic, Queue: r.Route.Queue, Epoch: r.Epoch,
				At: r.sentAt(), Earliest: r.earliest(), Confirmed: !r.Tracked || s.d.isVisible(r), HasBody: true,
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

// BusyTopics implements repair.Store. Unlike the real store, it is content with
// one row, because a schedule has few messages and would get no checkpoint.
func (s *Store) BusyTopics(
	ctx context.Context, brokers []string, since, until time.Time, _ int,
) (map[string]string, error) {
	page, _, err := s.SentPage(ctx, txn.SentQuery{Reconciliation: txn.Reconciliation{Since: since, Until: until}})

	topics := make(map[string]string)
	for i := range page {
		if broker := page[i].Queue.Broker; slices.Contains(brokers, broker) {
			topics[broker] = page[i].Topic
		}
	}

	return topics, err
}

// Resend implements repair.Store.
func (s *Store) Resend(ctx context.Context, lost []txn.Sent, _, reason string) (int64, error) {
	return statement(ctx, s, "resend", lost[0].ID, func() (n int64) {
		for i := range lost {
			r := s.d.rows[lost[i].ID]
			if r == nil || !r.isSent() || r.Epoch != lost[i].Epoch || !lost[i].HasBody {
				continue
			}

			r.Tracked = false
			r.Delivery = txn.DeliveryPending
			r.DeliveredAt = time.Time{}
			r.Outbox = true
			r.Half.CommitLogOffset = txn.NoHalf
			r.Half.QueueOffset = txn.NoHalf
			r.Attempts = 0
			r.Lease = s.d.onOwnClock(r.CreatedAt)
			r.PendingReason = reason
			r.Epoch++
			r.ResentAt = s.d.now().Add(time.Duration(i))

			s.w.Trace(s.life.Name, "makes %s pending again", r.ID)
			n++
		}
		s.d.flush()

		return n
	})
}

// MarkInDoubt implements repair.Store.
func (s *Store) MarkInDoubt(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}

	return s.write(ctx, "doubt", ids[0], func() {
		for _, r := range s.d.where(func(r *Row) bool { return slices.Contains(ids, r.ID) }) {
			r.makeExplicit()
		}
	})
}

// PendingQueues implements repair.Store.
func (s *Store) PendingQueues(ctx context.Context, broker string, before time.Time) ([]txn.PendingQueue, error) {
	return statement(ctx, s, "in doubt", broker, func() (list []txn.PendingQueue) {
		for _, r := range s.d.where((*Row).isWaiting) {
			u := txn.PendingQueue{Topic: r.Topic, QueueID: r.Route.Queue.ID, Lost: !r.ResentAt.IsZero()}
			u.InDoubt = r.Attempts > 0 || !r.Outbox || u.Lost && r.ResentAt.Before(before)

			matches := r.Route.Queue.Broker == broker && r.DecidedAt.Before(before)
			if matches && (u.InDoubt || u.Lost) && !slices.Contains(list, u) {
				list = append(list, u)
			}
		}

		for topic, sender := range s.d.senders {
			if sender.routes != nil && sender.until.Before(before.Add(s.d.config.Timing.Lease())) {
				list = append(list, txn.PendingQueue{Topic: topic, QueueID: -1, InDoubt: true})
			}
		}
		return list
	})
}

// AllTopics implements repair.Store.
func (s *Store) AllTopics(ctx context.Context) (all, noRewind []string, err error) {
	topics, err := statement(ctx, s, "topics", "", func() map[string]txn.DeclaredTopic { return maps.Clone(s.d.topics) })

	all = sortedKeys(topics)
	noRewind = slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !*topics[name].NoRewind })
	return all, noRewind, err
}

// resent returns the broker's waiting rows that Resend has changed, in its order.
func (d *Database) resent(broker string) []*Row {
	rows := d.where(func(r *Row) bool {
		return r.isWaiting() && r.Route.Queue.Broker == broker && !r.ResentAt.IsZero()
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
	ids = slices.Clone(ids)

	return s.claim(ctx, "resent "+broker, func() (rows []*Row) {
		due := s.d.where(func(r *Row) bool {
			return slices.Contains(ids, r.ID) && s.d.isDue(r) && r.Route.Queue.Broker == broker
		})

		// A row's rank is its position among the ids, or that of a row ahead of it.
		rank := make(map[*Row]int)
		for _, r := range due {
			rank[r] = slices.Index(ids, r.ID)
			waits := false
			for _, ahead := range s.d.rowsAhead(r) {
				if !s.d.isPublished(ahead) {
					rank[r] = max(rank[r], slices.Index(ids, ahead.ID))
					waits = waits || !slices.Contains(due, ahead)
				}
			}
			if !waits {
				rows = append(rows, r)
			}
		}

		slices.SortFunc(rows, func(a, b *Row) int { return cmp.Or(rank[a]-rank[b], cmp.Compare(a.Seq, b.Seq)) })
		return rows
	})
}
