package database

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// isPrepared reports whether the row waits for its participant's decision. The
// caller holds the mutex.
func (r *Row) isPrepared() bool { return r.State == txn.StatePrepared }

// Prepare writes a prepared row; see txn.Store.
func (s *Store) Prepare(ctx context.Context, a *txn.Attempt) txn.Outcome {
	ctx = context.WithoutCancel(ctx)
	stored, err := transaction(ctx, s, "prepare", a.Request.ID, func() (*txn.Transaction, error) {
		e := s.era()
		if err := s.d.acquire(e, e.keys, a.Request.ID, statementTimeout); err != nil {
			return nil, err
		}

		s.d.mu.Lock()
		defer s.d.mu.Unlock()
		defer release(e.keys, a.Request.ID)

		existing := s.d.rows[a.Request.ID]
		if existing != nil && !s.d.canReplace(existing, a) {
			return nil, nil
		}

		row := s.d.rowOf(a, txn.StatePrepared)
		row.PreparedAt = row.DecidedAt
		row.DecidedAt = time.Time{}

		external := a.External()
		row.ExpiryRule = external.ExpiryRule()
		row.DueAt = s.d.now().Add(external.FirstDue())
		if external.ExpiresAfter > 0 {
			row.ExpiresAt = s.d.now().Add(external.ExpiresAfter)
			row.DueAt = s.d.now().Add(min(external.FirstDue(), external.ExpiresAfter))
		}

		s.d.rows[row.ID] = &row
		s.d.flush()
		s.w.Trace("database", "prepares %s with %s", row.ID, row.MessageID)

		t := row.Transaction
		return &t, nil
	})

	switch {
	case err != nil:
		return s.resolveUnknownPrepare(ctx, a, err)
	case stored == nil:
		o, _ := s.outcomeIfTaken(ctx, a)
		return o
	default:
		return txn.Outcome{Kind: txn.OutcomePrepared, Transaction: stored}
	}
}

// resolveUnknownPrepare tries to find out whether the row was written, after the
// database did not answer.
func (s *Store) resolveUnknownPrepare(ctx context.Context, a *txn.Attempt, cause error) txn.Outcome {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()

	resolution, t, err := s.Decide(ctx, a.Message, a.Half)
	switch {
	case err != nil || resolution == txn.ResolutionUndecided:
		return txn.Outcome{Kind: txn.OutcomeUnknown, Err: cause}
	case t.Abandoned:
		return unavailable(cause)
	case t.MessageID == a.Half.UniqKey:
		return txn.Outcome{Kind: txn.OutcomePrepared, Transaction: t}
	default:
		return txn.Outcome{Kind: txn.OutcomeTaken, Transaction: t}
	}
}

// FindPrepared finds prepared rows; see txn.Store.
func (s *Store) FindPrepared(ctx context.Context, ids []string) (map[string]txn.Prepared, error) {
	return statement(ctx, s, "find prepared", ids[0], func() map[string]txn.Prepared {
		found := make(map[string]txn.Prepared)
		for _, id := range ids {
			if r := s.d.rows[id]; r != nil && r.isPrepared() {
				found[id] = r.toPrepared()
			}
		}
		return found
	})
}

func (r *Row) toPrepared() txn.Prepared {
	return txn.Prepared{
		ID:         r.ID,
		Tenant:     r.Tenant,
		Kind:       r.Kind,
		Topic:      r.Topic,
		ShardKey:   r.ShardKey,
		Ordered:    r.Ordered,
		PreparedAt: r.PreparedAt,
	}
}

// hasExpired reports whether a prepared row expired at least this long ago.
func (d *Database) hasExpired(r *Row, ago time.Duration) bool {
	return d.bugs.Early || !r.ExpiresAt.IsZero() && !r.ExpiresAt.Add(ago).After(d.now())
}

// TakeDecisions commits or rolls back prepared rows; see txn.Store. It holds
// the locks of their ids and keys until other sessions can see the result.
func (s *Store) TakeDecisions(ctx context.Context, choices []txn.Choice) ([]txn.Decided, error) {
	if len(choices) == 0 {
		return nil, nil
	}

	choices = slices.Clone(choices)
	slices.SortFunc(choices, func(a, b txn.Choice) int { return strings.Compare(a.Prepared.ID, b.Prepared.ID) })
	begun := time.Now()
	duration := s.w.Roll(s.life.Name, "decides", choices[0].Prepared.ID).Within(2 * time.Millisecond)

	decided, err := transaction(ctx, s, "decide", choices[0].Prepared.ID, func() ([]txn.Decided, error) {
		return s.d.decide(s.era(), choices, duration)
	})

	for i := range decided {
		decided[i].Lease.WriteBefore = begun.Add(s.d.config.Timing.WriteTimeout)
	}
	return decided, err
}

// decide is the server's side of TakeDecisions. It holds its locks for the
// given duration.
func (d *Database) decide(e *era, choices []txn.Choice, duration time.Duration) (decided []txn.Decided, err error) {
	keyLocks := make(map[string]bool)
	for _, c := range choices {
		if c.Prepared.Ordered && c.Decision == txn.DecisionCommit && !d.bugs.KeyLock {
			keyLocks[c.Prepared.Topic+" "+c.Prepared.ShardKey] = true
		}
	}

	var held []func()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		for _, free := range held {
			free()
		}
	}()

	hold := func(locks map[string]*lock, key string) error {
		if err := d.acquire(e, locks, key, statementTimeout); err != nil {
			return err
		}
		held = append(held, func() { release(locks, key) })
		return nil
	}

	for _, key := range slices.Sorted(maps.Keys(keyLocks)) {
		if err := hold(e.keyLocks, key); err != nil {
			return nil, err
		}
	}
	for _, c := range choices {
		if err := hold(e.keys, c.Prepared.ID); err != nil {
			return nil, err
		}
	}

	rows := d.decidedRows(choices)
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-e.ended:
		return nil, errCrashed
	}

	return d.applyDecisions(e, rows)
}

// decidedRows returns the rows with their decisions and their sequence numbers.
func (d *Database) decidedRows(choices []txn.Choice) (rows []*Row) {
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, c := range choices {
		r := d.rows[c.Prepared.ID]
		if r == nil || !d.isDecidable(r) {
			continue
		}
		if c.By == txn.ByExpiry && !d.hasExpired(r, 0) {
			continue
		}

		row := *r
		row.State = txn.StateRolledBack
		row.DecidedAt = d.stamp()
		row.Result = c.Result
		row.PendingReason = ""
		row.ExpiresAt = time.Time{}

		if c.Decision == txn.DecisionCommit {
			row.State = txn.StateCommitted
			row.Delivery = txn.DeliveryPending
			if c.Body != nil {
				row.Message.Body = c.Body
			}
			row.Lease = d.now()
			if !row.Outbox && !d.bugs.FirstLease {
				row.Lease = d.now().Add(d.config.Timing.Lease())
			}
			if row.Ordered {
				d.lastSeq++
				row.Seq = d.lastSeq
			}
		}

		rows = append(rows, &row)
	}
	return rows
}

func (d *Database) isDecidable(r *Row) bool {
	rolledBack := r.State == txn.StateRolledBack && !r.Abandoned
	return r.isPrepared() || d.bugs.Twice && rolledBack
}

// applyDecisions commits the decisions.
func (d *Database) applyDecisions(e *era, rows []*Row) (decided []txn.Decided, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if e.isOver() {
		return nil, errCrashed
	}

	d.flush() // first, so that the observer learns of commits in their order
	for _, row := range rows {
		d.rows[row.ID] = row
		if row.State == txn.StateCommitted {
			d.observer.Committed(*row)
		} else {
			d.observer.RolledBack(*row)
		}

		t := row.Transaction
		decided = append(decided, txn.Decided{
			Transaction: &t,
			Half:        row.storedHalf(),
			Outbox:      row.Outbox,
			Lease:       txn.Lease{ID: row.ID, Epoch: row.Epoch},
		})
	}
	return decided, nil
}

func (s *Store) claimPrepared(
	ctx context.Context, subject string, limit int, match func(r *Row) bool,
) ([]txn.Prepared, error) {
	return statement(ctx, s, "claim prepared", subject, func() (list []txn.Prepared) {
		due := s.d.where(func(r *Row) bool { return r.isPrepared() && !r.DueAt.After(s.d.now()) && match(r) })
		slices.SortStableFunc(due, func(a, b *Row) int { return a.DueAt.Compare(b.DueAt) })

		for _, r := range due[:min(len(due), limit)] {
			r.DueAt = s.d.now().Add(s.d.config.Timing.AskLease)
			r.AskedAt = s.d.now()
			r.Asked++

			p := r.toPrepared()
			p.Asked = r.Asked
			p.Expired = s.d.hasExpired(r, 0)
			p.ExpiryRule = r.ExpiryRule
			list = append(list, p)
		}
		return list
	})
}

// ClaimPrepared claims prepared rows of a kind; see inquirer.Rows.
func (s *Store) ClaimPrepared(ctx context.Context, kind string, limit int) ([]txn.Prepared, error) {
	return s.claimPrepared(ctx, kind, limit, func(r *Row) bool { return r.Kind == kind })
}

// ClaimOthers claims expired prepared rows of kinds that are not in the list;
// see inquirer.Rows.
func (s *Store) ClaimOthers(ctx context.Context, kinds []string, limit int) ([]txn.Prepared, error) {
	return s.claimPrepared(ctx, "others", limit, func(r *Row) bool {
		return !slices.Contains(kinds, r.Kind) && r.ExpiryRule == txn.ExpiresAlways &&
			s.d.hasExpired(r, s.d.config.Timing.UnknownKindGrace)
	})
}

// PostponePrepared makes a prepared row due again; see inquirer.Rows.
func (s *Store) PostponePrepared(
	ctx context.Context, id string, pause time.Duration, answer txn.CheckAnswer, asked bool,
) error {
	_, err := statement(ctx, s, "postpone", id, func() struct{} {
		if r := s.d.rows[id]; r != nil && r.isPrepared() {
			r.PendingReason = answer.Why
			if answer.State == txn.StateCommitted {
				r.ExpiryRule = txn.ExpiresNever
			}
			if !asked {
				r.Asked = max(r.Asked-1, 0)
			}

			r.DueAt = s.d.now().Add(pause)
			if r.DueAt.After(r.ExpiresAt) && r.ExpiresAt.After(later(r.AskedAt, r.PreparedAt)) {
				r.DueAt = later(r.ExpiresAt, s.d.now())
			}
		}
		return struct{}{}
	})
	return err
}

// CountPrepared implements inquirer.Rows.
func (s *Store) CountPrepared(ctx context.Context, soon time.Duration) ([]txn.PreparedCount, error) {
	return statement(ctx, s, "count prepared", "", func() (list []txn.PreparedCount) {
		byKind := make(map[string]txn.PreparedCount)
		for _, r := range s.d.where((*Row).isPrepared) {
			c := byKind[r.Kind]
			c.Kind = r.Kind
			c.Count++
			c.Oldest = max(c.Oldest, s.d.now().Sub(r.PreparedAt))

			overdueAt := r.PreparedAt.Add(txn.OverdueAfter)
			if !r.ExpiresAt.IsZero() {
				overdueAt = r.ExpiresAt
				if r.ExpiresAt.Sub(s.d.now()) < min(soon, r.ExpiresAt.Sub(r.PreparedAt)/5) {
					c.Expiring++
				}
			}
			if r.ExpiryRule == txn.ExpiresNever || !overdueAt.After(s.d.now()) {
				c.Overdue++
			}
			byKind[r.Kind] = c
		}

		for _, kind := range sortedKeys(byKind) {
			list = append(list, byKind[kind])
		}
		return list
	})
}

// AskSoon makes a prepared row due at once if its participant was last asked
// more than Timing.MinAskInterval ago; see delivery.Store.
func (s *Store) AskSoon(ctx context.Context, id string) error {
	_, err := statement(ctx, s, "ask soon", id, func() struct{} {
		r := s.d.rows[id]
		wasAsked := r != nil && r.isPrepared() && !r.AskedAt.IsZero()
		if wasAsked && r.DueAt.After(s.d.now()) && r.AskedAt.Before(s.d.now().Add(-s.d.config.Timing.MinAskInterval)) {
			r.DueAt = s.d.now()
		}
		return struct{}{}
	})
	return err
}
