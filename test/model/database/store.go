package database

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/world"
)

// Store has the connections of one process to the database. It implements
// txn.Store and the interfaces of package delivery. It is safe for concurrent
// use.
type Store struct {
	*watermarks.Producers
	forOperators

	d    *Database
	w    *world.World
	life *world.Life
	// polled is Database.changed as it was at the last call of WaitingTopics.
	// Only one goroutine uses it.
	polled chan struct{}

	mu       sync.Mutex
	marks    map[string]time.Time
	flushing bool
	tokens   map[string]int64 // by topic: the token under which this process has last taken published messages
}

// Connect returns the connections of a new process. Its rows are tracked only
// while KeepTrack runs.
func (d *Database) Connect(life *world.Life) *Store {
	s := &Store{d: d, w: d.w, life: life, marks: make(map[string]time.Time), tokens: make(map[string]int64)}
	s.WrapWatermarks(func(db watermarks.Database) watermarks.Database { return db })
	return s
}

// WrapWatermarks wraps the store's watermarks.Database, so that a test can inject
// bugs. Call it before the Store is used.
func (s *Store) WrapWatermarks(change func(watermarks.Database) watermarks.Database) {
	s.Producers = watermarks.On(change(producerTable{s}), watermarks.NewTracker(), slog.New(slog.DiscardHandler))
}

const maxNetworkDelay = time.Millisecond

var errAway = errors.New("the database did not answer")

func away() error { return errAway }

// statement simulates one atomic SQL statement: it calls execute under the
// database's mutex, with random delays and faults. After an error, execute may
// have run, may run later, or may never run. So execute must return its result,
// and not write to the caller's variables.
func statement[T any](ctx context.Context, s *Store, op, subject string, execute func() T) (T, error) {
	var none T
	if !s.life.Pass(op + subject) {
		return none, away()
	}

	roll := s.w.Roll(s.life.Name, op, subject)
	faulty := roll.Chance(s.d.config.FaultRate) && !s.w.IsCalm()
	fate := roll.Below(4)
	requestDelay := roll.Within(maxNetworkDelay)
	replyDelay := roll.Within(maxNetworkDelay)

	switch {
	case !faulty:
	case fate == 0: // the statement gets lost
		world.Sleep(ctx, roll.Within(time.Second))
		s.life.Pass(op + subject)
		return none, away()
	case fate == 1: // the statement is executed after the connection has broken
		s.w.Trace(s.life.Name, "%s %s: executed later, for nobody", op, subject)
		s.w.After(roll.Within(statementTimeout), func() { s.executeIfUp(func() { execute() }) })
		world.Sleep(ctx, requestDelay)
		s.life.Pass(op + subject)
		return none, away()
	case fate == 2: // the answer gets lost
		s.w.Trace(s.life.Name, "%s %s: the answer is lost", op, subject)
		s.w.After(requestDelay, func() { s.executeIfUp(func() { execute() }) })
		world.Sleep(ctx, requestDelay+replyDelay)
		s.life.Pass(op + subject)
		return none, away()
	default: // the statement is slow
		requestDelay = roll.Within(time.Second)
	}

	if !world.Sleep(ctx, requestDelay) {
		return none, away()
	}
	var result T
	if !s.executeIfUp(func() { result = execute() }) || !world.Sleep(ctx, replyDelay) || !s.life.Pass(op+subject) {
		return none, away()
	}
	return result, nil
}

// transaction executes statements that wait for locks. They run in another
// goroutine, because the caller may give up or be killed.
func transaction[T any](ctx context.Context, s *Store, op, subject string, execute func() (T, error)) (T, error) {
	var none T
	if !s.life.Pass(op + subject) {
		return none, away()
	}

	roll := s.w.Roll(s.life.Name, op, subject)
	requestDelay := roll.Within(maxNetworkDelay)
	replyDelay := roll.Within(maxNetworkDelay)
	var broken <-chan time.Time
	if roll.Chance(s.d.config.FaultRate) && !s.w.IsCalm() {
		timer := time.NewTimer(roll.Within(2 * maxNetworkDelay))
		defer timer.Stop()
		broken = timer.C
	}

	type answer struct {
		result T
		err    error
	}
	answers := make(chan answer, 1)
	s.w.After(requestDelay, func() {
		if !s.executeIfUp(func() {}) {
			answers <- answer{err: away()}
			return
		}
		result, err := execute()
		time.Sleep(replyDelay)
		answers <- answer{result, err}
	})

	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	a := answer{err: away()}
	select {
	case a = <-answers:
	case <-broken:
	case <-ctx.Done():
	case <-s.life.Dead():
	}

	if !s.life.Pass(op + subject) {
		return none, away()
	}
	return a.result, a.err
}

// statementTimeout is the longest time for a statement.
const statementTimeout = 5 * time.Second

func (s *Store) executeIfUp(execute func()) bool {
	s.d.mu.Lock()
	defer s.d.mu.Unlock()

	if s.d.down {
		return false
	}
	execute()
	return true
}

// KnownIDs returns the ids that have a row; see txn.Store.
func (s *Store) KnownIDs(ctx context.Context, ids []string) (map[string]bool, error) {
	return statement(ctx, s, "known", ids[0], func() map[string]bool {
		known := make(map[string]bool)
		for _, id := range ids {
			if s.d.find(id) != nil {
				known[id] = true
			}
		}

		return known
	})
}

// Find returns the row; see txn.Store.
func (s *Store) Find(ctx context.Context, id string) (*txn.Transaction, error) {
	before := s.markedAt(id)
	found, err := statement(ctx, s, "find", id, func() *txn.Transaction {
		if s.d.isUnflushed(id) && !s.d.bugs.Doubt {
			s.d.flush() // the real store waits for a write of its own here, which flushes the row to the disk
		}
		if r := s.d.find(id); r != nil {
			t := s.d.read(r)
			return &t
		}
		return nil
	})
	switch {
	case err != nil:
		return nil, err
	case found == nil:
		return nil, txn.ErrNotFound
	}

	applyMark(found, before)
	applyMark(found, s.markedAt(id))
	return found, nil
}

func applyMark(t *txn.Transaction, at time.Time) {
	if !at.IsZero() && t.Delivery == txn.DeliveryPending {
		t.Delivery = txn.DeliveryDelivered
		t.DeliveredAt = at
	}
}

func (s *Store) markedAt(id string) time.Time {
	if at := s.VisibleAt(id); !at.IsZero() {
		return at
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return s.marks[id]
}

// MarkDelivered marks the row's message as visible; see txn.Store. Marks are
// written together after a short time.
func (s *Store) MarkDelivered(id string, at time.Time, ordered bool) {
	if s.Delivered(id, at, s.d.config.Timing.Lease()) {
		return
	}

	wait := 10 * time.Millisecond
	if ordered {
		wait = 0
	}

	s.mu.Lock()
	s.marks[id] = at
	flushing := s.flushing
	s.flushing = true
	s.mu.Unlock()

	if !flushing || ordered {
		time.AfterFunc(wait, func() { s.flushSoon() })
	}
}

func (s *Store) flushSoon() {
	s.mu.Lock()
	s.flushing = false
	s.mu.Unlock()

	for s.FlushMarks(context.Background()) != nil && !s.life.IsDead() && !s.w.Ended() {
		time.Sleep(500 * time.Millisecond)
	}
}

// FlushMarks writes the delivered marks that are still in memory to the table.
func (s *Store) FlushMarks(ctx context.Context) error {
	s.mu.Lock()
	marks := maps.Clone(s.marks)
	s.mu.Unlock()
	if len(marks) == 0 {
		return nil
	}

	if err := s.writeMarks(ctx, marks); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range marks {
		delete(s.marks, id)
	}
	return nil
}

func (s *Store) writeMarks(ctx context.Context, marks map[string]time.Time) error {
	ids := slices.Sorted(maps.Keys(marks))
	_, err := statement(ctx, s, "mark", ids[0], func() struct{} {
		for _, id := range ids {
			r := s.d.rows[id]
			if r == nil || !r.isExplicitPending() || s.d.predatesComparison(r, s.d.onOwnClock(marks[id])) {
				continue
			}

			before := *r
			s.d.undoLog = append(s.d.undoLog, func() { *r = before })
			r.Delivery = txn.DeliveryDelivered
			r.DeliveredAt = marks[id]
			r.Lease = time.Time{}
			r.PendingReason = ""
			s.d.observer.Delivered(*r)
		}
		return struct{}{}
	})
	return err
}

// Decide returns the resolution for a half message. If no attempt with its id
// was decided, it writes a fence; see delivery.Store.
func (s *Store) Decide(ctx context.Context, m txn.Message, h txn.Half) (txn.Resolution, *txn.Transaction, error) {
	t, err := s.Find(ctx, m.TxID)
	if err != nil && !errors.Is(err, txn.ErrNotFound) {
		return txn.ResolutionUndecided, nil, err
	}
	if err == nil && !t.Abandoned {
		return t.Resolve(h), t, nil
	}

	if !h.StoredAt.IsZero() {
		if underWay, err := s.UnderWay(ctx, h.UniqKey, h.StoredAt); underWay || err != nil {
			return txn.ResolutionUndecided, nil, err
		}
	}

	switch err := s.fence(ctx, m, h); {
	case errors.Is(err, errTimeout):
		return txn.ResolutionUndecided, nil, nil
	case err != nil:
		return txn.ResolutionUndecided, nil, err
	}

	t, err = s.Find(ctx, m.TxID)
	if err != nil {
		return txn.ResolutionUndecided, nil, err
	}
	return t.Resolve(h), t, nil
}

// fenceTimeout is how long a fence waits for a local transaction that holds the
// lock of the id.
const fenceTimeout = time.Second

// fence writes an abandoned row, unless another attempt has written the row.
func (s *Store) fence(ctx context.Context, m txn.Message, h txn.Half) error {
	_, err := transaction(ctx, s, "fence", h.UniqKey, func() (struct{}, error) {
		e := s.era()
		if err := s.d.acquire(e, e.keys, m.TxID, fenceTimeout); err != nil {
			return struct{}{}, err
		}

		s.d.mu.Lock()
		defer s.d.mu.Unlock()
		defer release(e.keys, m.TxID)

		r := s.d.rows[m.TxID]
		switch {
		case r == nil:
			s.d.rows[m.TxID] = &Row{
				Transaction: txn.Transaction{
					ID:        m.TxID,
					Kind:      m.Kind,
					State:     txn.StateRolledBack,
					Delivery:  txn.DeliveryNone,
					ShardKey:  m.ShardKey,
					Topic:     m.Topic,
					Tag:       m.Tag,
					MessageID: h.UniqKey,
					Abandoned: true,
					Route:     txn.Route{Queue: m.Queue},
					CreatedAt: time.Now(),
					DecidedAt: time.Now(),
				},
				Fenced: []string{h.UniqKey}, Epoch: 1,
			}
		case r.Abandoned && !slices.Contains(r.Fenced, h.UniqKey):
			r.Fenced = append(slices.Clone(r.Fenced), h.UniqKey)
		}

		s.d.flush()
		s.w.Trace("database", "fence on %s %s: %t", m.TxID, h.UniqKey, s.d.rows[m.TxID].Abandoned)
		return struct{}{}, nil
	})
	return err
}

// Pending counts the committed messages that may not be visible yet.
func (s *Store) Pending(ctx context.Context) (txn.Pending, error) {
	return statement(ctx, s, "pending", "", func() (p txn.Pending) {
		count := func(r *Row) {
			p.Count++
			p.Oldest = max(p.Oldest, s.d.now().Sub(r.DecidedAt))
			if r.Parked {
				p.Parked++
			}
		}

		for _, r := range s.d.rows {
			if r.isExplicitPending() || r.Tracked && !s.d.isVisible(r) {
				count(r)
			}
		}
		for _, r := range s.d.published {
			count(r)
		}
		return p
	})
}

// Waiting counts the pending rows of each broker that are not parked.
func (s *Store) Waiting(ctx context.Context) (map[string]int64, error) {
	return statement(ctx, s, "waiting", "", func() map[string]int64 {
		counts := make(map[string]int64)
		for _, r := range s.d.rows {
			if r.isWaiting() {
				counts[r.Route.Queue.Broker]++
			}
		}
		return counts
	})
}

// AddEvent implements delivery.Store. The model keeps no history.
func (*Store) AddEvent(string, txn.Event) {}

// SetPendingReason sets the pending reason of the broker's rows; see delivery.Store.
func (s *Store) SetPendingReason(ctx context.Context, broker, reason string, limit int) error {
	_, err := statement(ctx, s, "pending reason", broker, func() struct{} {
		rows := s.d.where(func(r *Row) bool {
			return r.isWaiting() && r.Route.Queue.Broker == broker && r.PendingReason != reason
		})
		for _, r := range longestDue(rows, limit) {
			r.PendingReason = reason
		}
		return struct{}{}
	})
	return err
}

// ClearPendingReason undoes SetPendingReason.
func (s *Store) ClearPendingReason(ctx context.Context, broker, reason string, limit int) (int64, error) {
	return statement(ctx, s, "pending reason", broker, func() (n int64) {
		rows := s.d.where(func(r *Row) bool {
			return r.isExplicitPending() && r.Route.Queue.Broker == broker && r.PendingReason == reason
		})
		for _, r := range longestDue(rows, limit) {
			r.PendingReason = ""
			n++
		}
		return n
	})
}

// Redeliver makes a parked row due again; see txn.Store.
func (s *Store) Redeliver(ctx context.Context, id, _ string) (*txn.Transaction, error) {
	_, err := statement(ctx, s, "redeliver", id, func() struct{} {
		if r := s.d.rows[id]; r != nil && r.isExplicitPending() && r.Parked {
			r.Parked = false
			r.Lease = s.d.now()
			r.PendingReason = ""
			r.Attempts = 0
			if r.Route.Queue.Broker == "" {
				s.d.publishAgain(r)
			}
			s.d.flush()
		}
		return struct{}{}
	})
	if err != nil {
		return nil, err
	}

	return s.Find(ctx, id)
}

// Notify wakes all replicas that listen. A notification can get lost together
// with a connection.
func (s *Store) Notify(ctx context.Context) error {
	_, err := statement(ctx, s, "notify", "", func() struct{} {
		for listener, woken := range s.d.listeners {
			s.w.After(s.w.Roll(listener.life.Name, "woken", "").Within(maxNetworkDelay), func() {
				if !listener.life.IsDead() {
					woken()
				}
			})
		}
		return struct{}{}
	})
	return err
}

// Listen calls woken at once, and after each Notify of any replica, until ctx
// is done.
func (s *Store) Listen(ctx context.Context, woken func()) {
	s.d.mu.Lock()
	s.d.listeners[s] = woken
	s.d.mu.Unlock()

	woken()
	<-ctx.Done()

	s.d.mu.Lock()
	delete(s.d.listeners, s)
	s.d.mu.Unlock()
}

// Payload implements delivery.Store.
func (s *Store) Payload(ctx context.Context, id string) ([]byte, error) {
	return statement(ctx, s, "payload", id, func() []byte {
		if r := s.d.find(id); r != nil {
			return r.Message.Body
		}
		return nil
	})
}
