package database

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// isPendingUnder reports whether the row exists, is pending, and has not been
// claimed again since the lease was taken.
func isPendingUnder(r *Row, lease txn.Lease) bool {
	return r != nil && r.isPending() && r.Epoch == lease.Epoch
}

// withLease returns a function that changes a row if the caller still has the lease.
// Call that function while holding the mutex.
func (s *Store) withLease(lease txn.Lease, change func(r *Row)) func() bool {
	return func() bool {
		r := s.d.rows[lease.ID]
		if !isPendingUnder(r, lease) {
			return false
		}

		r.makeExplicit()
		change(r)
		s.d.flush()
		return true
	}
}

// Renew extends a lease; see txn.Store.
func (s *Store) Renew(ctx context.Context, lease txn.Lease) (txn.Lease, bool, error) {
	start := time.Now()
	ok, err := statement(ctx, s, "renew", lease.ID, func() bool {
		r := s.d.rows[lease.ID]
		if !isPendingUnder(r, lease) || !r.Lease.After(s.d.now()) {
			return false
		}

		r.Tracked = false
		r.Lease = s.d.now().Add(s.d.config.Timing.Lease())
		s.d.flush()
		return true
	})

	if ok {
		s.HandOverRow(lease.ID)
	}

	lease.WriteBefore = start.Add(s.d.config.Timing.WriteTimeout)
	return lease, ok, err
}

// Release gives the first lease of a row back unused; see txn.Store.
func (s *Store) Release(ctx context.Context, lease txn.Lease) (bool, error) {
	released, err := statement(ctx, s, "defer", lease.ID, s.withLease(lease, func(r *Row) {
		r.Outbox = true
		r.Half.CommitLogOffset = txn.NoHalf
		r.Half.QueueOffset = txn.NoHalf
		r.Attempts = 0
		r.Lease = s.d.now()
		r.PendingReason = ""

		s.d.observer.Released(*r)
	}))

	s.handOverLeases(lease)
	return released, err
}

// Defer gives a lease back. Nobody can claim the row again until wait has passed.
func (s *Store) Defer(ctx context.Context, lease txn.Lease, wait time.Duration, reason string) error {
	_, err := statement(ctx, s, "defer", lease.ID, s.withLease(lease, func(r *Row) {
		r.Lease = s.d.now().Add(wait)
		r.PendingReason = reason
	}))

	s.handOverLeases(lease)
	return err
}

// GiveBack is like Defer for leases under which nothing was sent. Their claims
// do not count in Row.Attempts.
func (s *Store) GiveBack(ctx context.Context, leases []txn.Lease, wait time.Duration, reason string) error {
	leases = slices.Clone(leases)
	_, err := statement(ctx, s, "give back", leases[0].ID, func() struct{} {
		for _, lease := range leases {
			s.withLease(lease, func(r *Row) {
				r.Lease = s.d.now().Add(wait)
				r.PendingReason = cmp.Or(reason, r.PendingReason)
				r.Attempts = max(r.Attempts-1, 0)
			})()
		}
		return struct{}{}
	})

	s.handOverLeases(leases...)
	return err
}

// Park excludes the row from all claims until Redeliver is called.
func (s *Store) Park(ctx context.Context, lease txn.Lease, reason string) error {
	_, err := statement(ctx, s, "park", lease.ID, s.withLease(lease, func(r *Row) {
		r.Parked = true
		r.PendingReason = reason
	}))

	s.handOverLeases(lease)
	return err
}

// Reroute gives pending rows other queues, and moves them to the
// outbox.
func (s *Store) Reroute(ctx context.Context, moves []txn.Move) (map[string]bool, error) {
	moved, err := statement(ctx, s, "reroute", moves[0].Lease.ID, func() map[string]bool {
		moved := make(map[string]bool)
		for _, m := range moves {
			isMoved := s.withLease(m.Lease, func(r *Row) {
				r.Outbox = true
				r.Attempts = 0
				r.Lease = s.d.now()
				r.PendingReason = m.Why

				r.Route = m.To
				r.Half = txn.Half{
					UniqKey:         r.MessageID,
					Broker:          m.To.Queue.Broker,
					CommitLogOffset: txn.NoHalf,
					QueueOffset:     txn.NoHalf,
				}
				r.Message.Queue = m.To.Queue

				s.d.observer.Rerouted(*r)
			})()
			if isMoved {
				moved[m.Lease.ID] = true
			}
		}
		return moved
	})

	for _, m := range moves {
		s.handOverLeases(m.Lease)
	}
	return moved, err
}

// Reopen makes the delivered row of the message pending again; see delivery.Store.
func (s *Store) Reopen(ctx context.Context, m txn.Message, reason string) error {
	_, err := statement(ctx, s, "reopen", m.TxID, func() struct{} {
		if r := s.d.rows[m.TxID]; r != nil && r.MessageID == m.UniqKey && r.isSent() {
			r.Tracked = false
			r.Delivery = txn.DeliveryPending
			r.DeliveredAt = time.Time{}
			r.PendingReason = reason
			r.Lease = s.d.now().Add(s.d.config.Timing.Lease())
			r.Epoch++
			r.Attempts = 1
			s.d.flush()
		}
		return struct{}{}
	})
	return err
}

// handOverLeases hands over the tracked rows whose leases the caller has given up.
func (s *Store) handOverLeases(leases ...txn.Lease) {
	for _, lease := range leases {
		s.HandOverRow(lease.ID)
	}
}

// claimedRow is one claimed row, with the time since its previous lease ended.
type claimedRow struct {
	claim   txn.Claim
	freeFor time.Duration
}

// claim leases the rows that find returns. find is called while the mutex is held.
func (s *Store) claim(ctx context.Context, subject string, find func() []*Row) ([]txn.Claim, error) {
	start := time.Now()
	found, err := statement(ctx, s, "claim", subject, func() (list []claimedRow) {
		for _, r := range find() {
			freeFor := s.d.now().Sub(r.Lease)
			if s.d.bugs.Lease {
				freeFor = time.Hour // as if nobody had ever held the lease
			}

			r.Tracked = false
			r.Lease = s.d.now().Add(s.d.config.Timing.Lease())
			r.Epoch++
			r.Attempts++

			c := txn.Claim{
				Lease:     txn.Lease{ID: r.ID, Epoch: r.Epoch},
				Half:      r.storedHalf(),
				Message:   r.Message,
				Outbox:    r.Outbox,
				Ordered:   r.Ordered,
				Seq:       r.Seq,
				First:     r.Half.CommitLogOffset,
				CreatedAt: r.CreatedAt,
				Attempts:  r.Attempts,

				CommittedAt: r.DecidedAt,
			}
			list = append(list, claimedRow{c, freeFor})
			if s.w.Tracing() {
				s.w.Trace(s.life.Name, "claims %s, attempt %d", r.ID, r.Attempts)
			}
		}

		if list != nil {
			s.d.flush()
		}
		return list
	})
	if err != nil {
		return nil, err
	}

	claims := make([]txn.Claim, len(found))
	for i, c := range found {
		claims[i] = c.claim
		claims[i].Lease.WriteBefore = start.Add(s.d.config.Timing.WriteTimeout)
		claims[i].FreeSince = time.Now().Add(-c.freeFor)
	}
	return claims, nil
}

// longestDue returns the rows that have waited longest.
func longestDue(rows []*Row, limit int) []*Row {
	slices.SortStableFunc(rows, func(a, b *Row) int { return a.Lease.Compare(b.Lease) })
	return rows[:min(len(rows), limit)]
}

func (d *Database) where(match func(r *Row) bool) (rows []*Row) {
	for _, r := range d.sortedRows() {
		if match(r) {
			rows = append(rows, r)
		}
	}
	return rows
}

// ClaimDue leases rows that have a half message and are not ordered; see
// delivery.Store.
func (s *Store) ClaimDue(ctx context.Context, brokers []string, limit int) ([]txn.Claim, error) {
	return s.claim(ctx, "due", func() []*Row {
		return longestDue(s.d.where(func(r *Row) bool {
			forResolver := !r.Ordered && !r.Outbox
			return s.d.isDue(r) && forResolver && slices.Contains(brokers, r.Route.Queue.Broker)
		}), limit)
	})
}

// ClaimOne leases the row of the half message, unless the row is leased or an
// earlier row of its key is pending; see delivery.Store.
func (s *Store) ClaimOne(ctx context.Context, id, uniqKey string) (txn.Claim, bool, error) {
	claims, err := s.claim(ctx, id, func() []*Row {
		return s.d.where(func(r *Row) bool {
			if r.ID != id || r.MessageID != uniqKey || !s.d.isClaimable(r) {
				return false
			}
			return s.d.bugs.Ahead || !r.Ordered || len(s.d.rowsAhead(r)) == 0
		})
	})

	if err != nil || len(claims) == 0 {
		return txn.Claim{}, false, err
	}
	return claims[0], true, nil
}

// ClaimOutbox leases rows that have no half message and are not ordered; see
// delivery.Store.
func (s *Store) ClaimOutbox(ctx context.Context, broker, topic string, limit int) ([]txn.Claim, error) {
	return s.claim(ctx, "outbox "+broker, func() []*Row {
		return longestDue(s.d.where(func(r *Row) bool {
			inGroup := r.Outbox && r.Route.Queue.Broker == broker && r.Topic == topic
			return s.d.isDue(r) && !r.Ordered && inGroup
		}), limit)
	})
}

// rowsOfKey returns the pending rows of a key in their order.
func (d *Database) rowsOfKey(topic, shardKey string) []*Row {
	rows := d.where(func(r *Row) bool { return r.isPendingInKey(topic, shardKey) })
	slices.SortFunc(rows, func(a, b *Row) int { return int(a.Seq - b.Seq) })
	return rows
}

// ClaimKeys leases the first rows of each key, up to the first row that
// cannot be claimed; see delivery.Store.
func (s *Store) ClaimKeys(
	ctx context.Context, topic string, shardKeys, brokers []string, limit int,
) ([]txn.Claim, error) {
	keys := slices.Clone(shardKeys)

	return s.claim(ctx, "lines", func() (rows []*Row) {
		for _, key := range keys {
			keyRows := s.d.rowsOfKey(topic, key)
			for _, r := range keyRows[:min(len(keyRows), limit)] {
				if s.d.isDue(r) && slices.Contains(brokers, r.Route.Queue.Broker) &&
					!slices.ContainsFunc(s.d.rowsAhead(r), s.d.isPublished) {
					rows = append(rows, r)
				} else if !s.d.bugs.Gaps {
					break
				}
			}
		}
		return rows
	})
}

// KeyHeads returns the first rows of keys; see delivery.Store.
func (s *Store) KeyHeads(
	ctx context.Context, topic, after string, brokers []string, limit int,
) ([]txn.KeyHead, error) {
	return statement(ctx, s, "lines", topic, func() (heads []txn.KeyHead) {
		keys := make(map[string]bool)
		for _, r := range s.d.rows {
			isOrdered := r.Ordered && r.isExplicitPending()
			if isOrdered && r.Topic == topic && r.ShardKey > after {
				keys[r.ShardKey] = true
			}
		}

		for _, key := range sortedKeys(keys)[:min(len(keys), limit)] {
			head := s.d.rowsOfKey(topic, key)[0]
			claimable := s.d.isDue(head) && slices.Contains(brokers, head.Route.Queue.Broker)
			heads = append(heads, txn.KeyHead{ShardKey: key, Due: claimable || s.d.bugs.Gaps, Late: s.d.isLate(head)})
		}

		return heads
	})
}

// isLate reports whether the row's key has a backlog if the row is its head.
func (d *Database) isLate(r *Row) bool { return d.now().Sub(r.DecidedAt) > txn.BacklogAge }

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for key := range m {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

// Idle reports whether there is nothing to deliver or to take over; see
// delivery.Store.
func (s *Store) Idle(ctx context.Context) (bool, error) {
	return statement(ctx, s, "idle", "", func() bool {
		idle := true
		for _, r := range s.d.rows {
			idle = idle && !r.isExplicitPending()
		}

		lease := s.d.config.Timing.Lease()
		for _, sender := range s.d.senders {
			isOld := sender.routes != nil && sender.until.Before(s.d.now().Add(lease/2))
			idle = idle && !isOld
		}

		for _, p := range s.d.producers {
			silent := s.d.now().Sub(p.seenAt)
			mayLeaveRows := p.visible.Before(p.ceiling) && silent > lease/2 && silent < 10*lease
			idle = idle && !mayLeaveRows
		}

		return idle
	})
}

// Groups returns the groups that have pending rows; see delivery.Store.
func (s *Store) Groups(ctx context.Context) ([]txn.Group, error) {
	return statement(ctx, s, "groups", "", func() (groups []txn.Group) {
		if !slices.ContainsFunc(slices.Collect(maps.Values(s.d.rows)), s.d.needsPoll) {
			return nil
		}

		for _, r := range s.d.rows {
			var g txn.Group
			switch {
			case s.d.isLeftToWriter(r):
				continue
			case r.isExplicitPending() && r.Ordered:
				g = txn.Group{Topic: r.Topic}
			case r.isExplicitPending() && r.Outbox && r.Route.Queue.Broker != "":
				g = txn.Group{Broker: r.Route.Queue.Broker, Topic: r.Topic}
			case !s.d.isDue(r):
				continue
			}
			if !slices.Contains(groups, g) {
				groups = append(groups, g)
			}
		}

		slices.SortFunc(groups, func(a, b txn.Group) int { return strings.Compare(a.Broker+a.Topic, b.Broker+b.Topic) })
		return groups
	})
}
