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

// sender is a topic's row in txsvc.sending.
type sender struct {
	token  int64               // changes whenever sending begins or ends
	until  time.Time           // after this time, no broker can execute anything that the process has sent
	routes map[int64]txn.Route // of the messages that are being sent, by sequence number; nil: the topic is free
}

// changePublished makes a change of txsvc.published and txsvc.sending, which a
// crash undoes until it is on the disk. The change must replace rows of these
// tables, not modify them. The caller holds the mutex.
func (d *Database) changePublished(change func()) {
	published := maps.Clone(d.published)
	senders := maps.Clone(d.senders)
	d.undoLog = append(d.undoLog, func() {
		d.published = published
		d.senders = senders
	})

	change()
	close(d.changed)
	d.changed = make(chan struct{})
}

// publishedIn returns the topic's rows in txsvc.published, by sequence number. The caller
// holds the mutex.
func (d *Database) publishedIn(topic string) (rows []*Row) {
	for _, seq := range slices.Sorted(maps.Keys(d.published)) {
		if r := d.published[seq]; r.Topic == topic {
			rows = append(rows, r)
		}
	}
	return rows
}

// isPublished reports whether the row is still in txsvc.published. The caller
// holds the mutex.
func (d *Database) isPublished(r *Row) bool { return d.published[r.Seq] == r }

// DeclaredTopics implements publisher.Store.
func (s *Store) DeclaredTopics(ctx context.Context, names []string) ([]txn.DeclaredTopic, error) {
	return statement(ctx, s, "declared", "", func() (topics []txn.DeclaredTopic) {
		for _, name := range slices.Sorted(slices.Values(names)) {
			if t, ok := s.d.topics[name]; ok {
				topics = append(topics, t)
			}
		}
		return topics
	})
}

// Declare implements publisher.Store.
func (s *Store) Declare(ctx context.Context, topics []txn.DeclaredTopic) error {
	_, err := statement(ctx, s, "declare", "", func() struct{} {
		for _, t := range topics {
			stored := s.d.topics[t.Name]
			t.NoRewind = cmp.Or(t.NoRewind, stored.NoRewind, new(false))
			t.ResultKinds = slices.Concat(stored.ResultKinds, t.ResultKinds)
			slices.Sort(t.ResultKinds)
			t.ResultKinds = slices.Compact(t.ResultKinds)
			s.d.topics[t.Name] = t
		}
		return struct{}{}
	})
	return err
}

// WaitingTopics implements publisher.Store. The service polls every few
// milliseconds, which would take most of the model's CPU time. So a poll is
// slow while the tables are the same as at the process's previous poll.
func (s *Store) WaitingTopics(ctx context.Context, topics []string) (txn.Poll, error) {
	timer := time.NewTimer(s.w.Roll(s.life.Name, "polls", "").Within(2 * s.d.config.Timing.PollInterval))
	defer timer.Stop()
	if s.polled != nil {
		select {
		case <-s.polled:
		case <-timer.C:
		}
	}

	s.d.mu.Lock()
	s.polled = s.d.changed
	s.d.mu.Unlock()

	return statement(ctx, s, "waiting", "", func() (poll txn.Poll) {
		for _, topic := range slices.Sorted(slices.Values(topics)) {
			switch {
			case len(s.d.publishedIn(topic)) == 0:
			case s.d.senders[topic].routes != nil:
				poll.IsSending = true
			default:
				poll.Topics = append(poll.Topics, topic)
			}
		}
		return poll
	})
}

// TakePublished implements publisher.Store. Until the faults end, some batches
// are cut short, as if their bodies were large.
func (s *Store) TakePublished(
	ctx context.Context, topics []string, limit int, route func([]txn.Publication),
) (txn.Taken, error) {
	topics = slices.Sorted(slices.Values(topics))
	name := strings.Join(topics, " ")
	if !s.w.IsCalm() {
		limit = []int{1, 2, limit, limit}[s.w.Roll(s.life.Name, "takes", name).Below(4)]
	}

	fronts, err := statement(ctx, s, "front", name, func() (fronts []*front) {
		for _, topic := range topics {
			fronts = append(fronts, s.d.front(topic, limit))
		}
		return fronts
	})
	if err != nil {
		return txn.Taken{}, err
	}

	var taken txn.Taken
	for _, f := range fronts {
		if len(f.taken) == limit {
			taken.More = append(taken.More, f.topic)
		}
		if len(f.taken) > 0 {
			route(f.taken)
		}
		f.taken = slices.DeleteFunc(f.taken, func(p txn.Publication) bool {
			return p.Route.Queue.Broker == "" && p.Refused == ""
		})
	}

	fronts = slices.DeleteFunc(fronts, func(f *front) bool { return len(f.taken) == 0 })
	if len(fronts) == 0 {
		return taken, nil
	}

	taken.WriteBefore = time.Now().Add(s.d.config.Timing.WriteTimeout)
	tokens, err := statement(ctx, s, "take", name, func() (tokens []int64) {
		for _, f := range fronts {
			tokens = append(tokens, s.d.beginSending(f))
		}
		return tokens
	})
	if err != nil {
		return txn.Taken{}, err
	}

	for i, f := range fronts {
		if tokens[i] != 0 {
			s.w.Trace(s.life.Name, "takes %d published messages from %s on", len(f.taken), f.taken[0].Message.TxID)
			s.mu.Lock()
			s.tokens[f.topic] = tokens[i]
			s.mu.Unlock()
			taken.ByTopic = append(taken.ByTopic, f.taken)
		}
	}

	return taken, nil
}

// front has the first messages of a free topic, and the token under which they
// were read.
type front struct {
	topic string
	taken []txn.Publication
	token int64
	era   *era
}

func (d *Database) front(topic string, limit int) *front {
	f := &front{topic: topic, token: d.senders[topic].token, era: d.era}
	if d.senders[topic].routes != nil {
		return f
	}

	rows := d.publishedIn(topic)
	for _, r := range rows[:min(len(rows), limit)] {
		behind := r.Ordered && slices.ContainsFunc(d.rowsAhead(r), func(other *Row) bool {
			return !d.isPublished(other)
		})
		f.taken = append(f.taken, txn.Publication{
			Message:   r.Message,
			Seq:       r.Seq,
			Ordered:   r.Ordered,
			Behind:    behind,
			CreatedAt: r.CreatedAt,
		})
	}

	return f
}

// beginSending stores what a process is about to send, and returns its token. It
// returns 0 if another process was faster, or if a crash has ended the
// transaction that read the messages.
func (d *Database) beginSending(read *front) (token int64) {
	topic := read.topic
	routes := make(map[int64]txn.Route)
	for _, p := range read.taken {
		routes[p.Seq] = p.Route
	}

	if read.era.isOver() || d.senders[topic].token != read.token && !d.bugs.Token {
		return 0
	}

	d.token++
	d.changePublished(func() {
		d.senders[topic] = sender{token: d.token, until: d.now().Add(d.config.Timing.Lease()), routes: routes}
	})
	d.flush()

	for _, r := range d.publishedIn(topic) {
		if route, ok := routes[r.Seq]; ok {
			d.observer.Routed(withRoute(r, route))
		}
	}

	return d.token
}

func withRoute(published *Row, route txn.Route) Row {
	r := *published
	r.Route = route
	r.Message.Queue = route.Queue
	r.Half = txn.Half{
		UniqKey:         r.MessageID,
		Broker:          route.Queue.Broker,
		CommitLogOffset: txn.NoHalf,
		QueueOffset:     txn.NoHalf,
	}
	return r
}

// FinishPublished implements publisher.Store. Like the real one, it waits
// for the disk only if messages are moved.
func (s *Store) FinishPublished(
	ctx context.Context, topics []string, sent []txn.Publication, at time.Time, moved []txn.Moved,
) error {
	s.mu.Lock()
	tokens := maps.Clone(s.tokens)
	s.mu.Unlock()

	_, err := statement(ctx, s, "finish", strings.Join(topics, " "), func() struct{} {
		s.d.changePublished(func() {
			for _, p := range sent {
				taken := s.d.senders[p.Message.Topic].until.Add(-s.d.config.Timing.Lease())
				switch r := s.d.moveToTransactions(p.Seq, p.Route); {
				case r == nil:
				case s.d.predatesComparison(r, taken):
					r.Attempts = 1
					r.Lease = s.d.now()
				default:
					r.Delivery = txn.DeliveryDelivered
					r.DeliveredAt = at
					s.d.observer.Delivered(*r)
				}
			}

			for _, topic := range topics {
				if s.d.senders[topic].token == tokens[topic] {
					s.d.endSending(topic, slices.DeleteFunc(slices.Clone(moved), func(m txn.Moved) bool {
						return m.Message.Topic != topic
					}))
				}
			}
		})

		if len(moved) > 0 {
			s.d.flush()
		}
		return struct{}{}
	})
	return err
}

// moveToTransactions turns a published message into a pending row of
// txsvc.transactions. It returns nil if the message has left already.
func (d *Database) moveToTransactions(seq int64, route txn.Route) *Row {
	published := d.published[seq]
	if published == nil {
		return nil
	}

	r := withRoute(published, route)
	delete(d.published, seq)
	d.rows[r.ID] = &r
	d.undoLog = append(d.undoLog, func() { delete(d.rows, r.ID) })
	d.observer.Routed(r)
	return &r
}

// publishAgain puts a row that never got a queue back, with its sequence number, into
// txsvc.published.
func (d *Database) publishAgain(r *Row) {
	delete(d.rows, r.ID)
	d.changePublished(func() { d.published[r.Seq] = r })
}

// endSending makes the moved messages pending transactions, and frees the topic.
func (d *Database) endSending(topic string, moved []txn.Moved) {
	for _, m := range moved {
		r := d.moveToTransactions(m.Seq, m.Route)
		if r == nil {
			continue
		}

		r.Lease = d.now()
		r.Parked = m.Parked
		r.PendingReason = m.Reason
		if m.Sent {
			r.Lease = d.senders[topic].until
			r.Attempts = 1
		}
		d.w.Trace("database", "%s becomes a pending row; it may have been sent: %t", r.ID, m.Sent)
	}

	d.token++
	d.senders[topic] = sender{token: d.token}
}

// MessageIDs implements publisher.Store.
func (s *Store) MessageIDs(ctx context.Context, ids []string) (map[string]string, error) {
	return statement(ctx, s, "message ids", "", func() map[string]string {
		found := make(map[string]string)
		for _, id := range ids {
			if r := s.d.rows[id]; r != nil && r.State == txn.StateCommitted {
				found[id] = r.MessageID
			}
		}
		return found
	})
}

// AdoptPublished implements publisher.Store.
func (s *Store) AdoptPublished(ctx context.Context) (int64, error) {
	d := s.d
	return statement(ctx, s, "adopt published", "", func() (adopted int64) {
		for _, topic := range sortedKeys(d.senders) {
			left := d.senders[topic]
			if left.routes == nil || !left.until.Before(d.now()) {
				continue
			}

			var moved []txn.Moved
			for _, r := range d.publishedIn(topic) {
				if route := left.routes[r.Seq]; route.Queue.Broker != "" {
					moved = append(moved, txn.Moved{
						Publication: txn.Publication{Seq: r.Seq, Route: route},
						Sent:        !d.bugs.Unsent,
					})
				}
			}

			d.changePublished(func() { d.endSending(topic, moved) })
			d.flush()
			adopted += int64(len(moved))
		}
		return adopted
	})
}

// RaiseFloors implements publisher.Store. The fake has no deleted rows to pass.
func (*Store) RaiseFloors(context.Context, []string) (bool, error) { return false, nil }

// VacuumPublished implements publisher.Store. The fake has no space to free.
func (*Store) VacuumPublished(context.Context) error { return nil }

// NotifyOn implements publisher.Store. Publishers send no notifications, as
// behind a pooler.
func (*Store) NotifyOn(context.Context, []string) (bool, error) { return false, nil }

// NotifyOff implements publisher.Store; see NotifyOn.
func (*Store) NotifyOff(context.Context, []string) error { return nil }
