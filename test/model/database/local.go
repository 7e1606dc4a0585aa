package database

import (
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/world"
)

// session is a local transaction on the server. It continues without its client
// until the server notices that the connection is closed.
type session struct {
	d          *Database
	e          *era
	a          *txn.Attempt
	orderedKey string
	row        Row
	locked     bool // it holds the lock of the id
	hasKeyLock bool
}

// rowOptions has the options for a local transaction's last statement, which writes
// the row.
type rowOptions struct {
	reopens bool // it replaces an abandoned row
	tracked bool
}

func (d *Database) open(a *txn.Attempt) (*session, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.down {
		return nil, errCrashed
	}
	return &session{d: d, e: d.era, a: a, orderedKey: a.Kind.Topic + " " + a.Request.ShardKey}, nil
}

// isRepeat reports whether the attempt's id has an answer.
func (s *session) isRepeat() bool {
	s.d.mu.Lock()
	defer s.d.mu.Unlock()

	existing := s.d.rows[s.a.Request.ID]
	return existing != nil && !existing.Abandoned
}

// begin checks the id, and takes the lock of the key if the kind is ordered.
func (s *session) begin() error {
	if s.a.MayRepeat && s.isRepeat() {
		return errTaken
	}
	if !s.a.Kind.Ordered || s.d.bugs.KeyLock {
		return nil
	}

	err := s.d.acquire(s.e, s.e.keyLocks, s.orderedKey, s.a.Kind.Timeout)
	s.hasKeyLock = err == nil
	return err
}

// write writes the row, as the last statement. It waits for other transactions
// with the same id.
func (s *session) write(l rowOptions) error {
	if err := s.d.acquire(s.e, s.e.keys, s.a.Request.ID, s.a.Kind.Timeout); err != nil {
		return err
	}
	s.locked = true

	s.d.mu.Lock()
	defer s.d.mu.Unlock()

	existing := s.d.rows[s.a.Request.ID]
	switch {
	case !l.reopens && existing != nil:
		return errTaken
	case l.reopens && (existing == nil || !s.d.canReplace(existing, s.a)):
		return errFenced
	}

	s.row = s.d.rowOf(s.a, txn.StateCommitted)
	s.row.Tracked = l.tracked
	s.row.Lease = s.d.now()
	if (!usesOutbox(s.a) || l.tracked) && !s.d.bugs.FirstLease {
		s.row.Lease = s.d.now().Add(s.d.config.Timing.Lease())
	}
	if s.a.Kind.Ordered {
		s.d.lastSeq++
		s.row.Seq = s.d.lastSeq
	}

	return nil
}

// canReplace reports whether the row is a fence that does not name the attempt.
func (d *Database) canReplace(r *Row, a *txn.Attempt) bool {
	return r.Abandoned && (!slices.Contains(r.Fenced, a.Half.UniqKey) || d.bugs.Fence)
}

// commit makes the row visible to other sessions, and returns when the row is
// on the disk. In a batch, other sessions can see the row, and get its locks,
// before it is on the disk.
func (s *session) commit(w workPlan) error {
	if w.batched {
		if err := s.publish(); err != nil {
			return err
		}
	}

	timer := time.NewTimer(w.commitTime)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-s.e.ended:
		return errCrashed
	}

	if !w.batched {
		if err := s.publish(); err != nil {
			return err
		}
	}

	s.d.mu.Lock()
	defer s.d.mu.Unlock()
	if s.e.isOver() {
		return errCrashed
	}

	s.d.flush()
	return nil
}

// publish makes the row visible to others, and releases its locks.
func (s *session) publish() error {
	s.d.mu.Lock()
	defer s.d.mu.Unlock()
	if s.e.isOver() {
		return errCrashed
	}

	row := s.row
	before := s.d.rows[row.ID]
	s.d.rows[row.ID] = &row
	s.d.unflushedRows = append(s.d.unflushedRows, row)
	s.d.undoLog = append(s.d.undoLog, func() {
		delete(s.d.rows, row.ID)
		if before != nil {
			s.d.rows[row.ID] = before
		}
	})

	s.end()
	return nil
}

// abort rolls the transaction back.
func (s *session) abort() {
	s.d.mu.Lock()
	defer s.d.mu.Unlock()
	s.end()
}

func (s *session) end() {
	if s.locked {
		release(s.e.keys, s.a.Request.ID)
	}
	if s.hasKeyLock {
		release(s.e.keyLocks, s.orderedKey)
	}

	s.locked = false
	s.hasKeyLock = false
}

func (d *Database) rowOf(a *txn.Attempt, state txn.State) Row {
	r := Row{
		Transaction: txn.Transaction{
			ID:          a.Request.ID,
			Tenant:      a.Request.Tenant,
			Kind:        a.Kind.Name,
			State:       state,
			Delivery:    txn.DeliveryNone,
			ShardKey:    a.Request.ShardKey,
			Topic:       a.Kind.Topic,
			Tag:         a.Request.Tag,
			Keys:        a.Request.Keys,
			Properties:  a.Request.Properties,
			Route:       a.Route,
			MessageID:   a.Half.UniqKey,
			CreatedAt:   a.CreatedAt.UTC().Truncate(time.Microsecond),
			DecidedAt:   d.stamp(),
			Fingerprint: a.Fingerprint,
			Ordered:     a.Kind.Ordered,
		},
		Message: a.Message, Half: a.Half, Outbox: usesOutbox(a), Epoch: 1,
	}
	if fence := d.rows[r.ID]; fence != nil {
		r.Fenced = fence.Fenced
	}

	if state == txn.StateCommitted {
		r.Delivery = txn.DeliveryPending
		r.Result = a.Request.Payload
	}
	return r
}

func usesOutbox(a *txn.Attempt) bool { return a.Via == txn.ViaOutbox }

// workPlan has the random durations of a local transaction, and whether it refuses
// the request.
type workPlan struct {
	requestDelay, runTime, commitTime, replyDelay time.Duration
	refuses                                       bool
	// The transaction is in a batch, where only the last COMMIT waits for the disk.
	batched bool
}

// Refused is a payload that the local transaction refuses for a business reason.
const Refused = `"refused"`

func (d *Database) drawWork(a *txn.Attempt, roll *world.Roll) workPlan {
	w := workPlan{
		requestDelay: roll.Within(time.Millisecond),
		runTime:      roll.Within(d.config.MaxLocalTime),
		commitTime:   roll.Within(2 * time.Millisecond),
		replyDelay:   roll.Within(time.Millisecond),
		refuses:      string(a.Request.Payload) == Refused,
	}

	if roll.Chance(d.config.SlowRate) && !d.w.IsCalm() {
		w.runTime = roll.Within(a.Kind.Timeout * 5 / 4)
	}
	if roll.Chance(d.config.SlowRate/2) && !d.w.IsCalm() {
		w.commitTime = roll.Within(2 * fenceTimeout)
	}

	w.batched = a.Kind.Local != Steps && roll.Chance(0.5)
	return w
}

// runBody simulates the kind's own statements by waiting, at most for the kind's
// timeout.
func (s *session) runBody(w workPlan) error {
	runTime := min(w.runTime, s.a.Kind.Timeout)
	timer := time.NewTimer(runTime)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-s.e.ended:
		return errCrashed
	}

	switch {
	case w.runTime > s.a.Kind.Timeout:
		return errTimeout
	case w.refuses:
		return &txn.Rejection{Message: "refused"}
	}
	return nil
}
