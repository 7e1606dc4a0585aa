package delivery

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// The budget of the publisher. Large batches cost least, but each keeps two cores busy for a fifth of a second. So while
// this process gets requests, it takes small batches, and rests after each full one twice as long as it took.
const (
	takeAlone  = 8000
	takeBeside = 128
	aloneAfter = time.Second           // without a request
	restMost   = 50 * time.Millisecond // a slow batch has mostly waited
)

// A publisher that has caught up lets messages gather, the longer the more there were, because each batch costs two database
// transactions and a request to each queue.
const (
	gatherEach = time.Millisecond
	gatherMost = 20 * time.Millisecond
)

// closedRest is the pause after a batch of a topic that has no queue.
const closedRest = time.Second

// publisher is the worker for messages that were published in SQL, with txsvc.publish. Its groups are topics.
//
// It takes the first messages of a topic, sends them, and stores in bulk which ones are visible. Some messages cannot be
// sent like that: they may already have been sent, their broker does not answer while others do, the broker refuses them,
// or they are behind such a message in an ordered topic. These become pending rows for the other workers.
type publisher struct {
	*courier
	scheduler *scheduler
	topics    map[string]Topic
	names     []string
	woken     chan struct{} // there may be new messages
	polling   polling
	worked    atomic.Int64 // when messages were last taken, in Unix nanoseconds
	stalls    stalls
	removed   atomic.Int64  // messages since the last vacuum
	littered  chan struct{} // asks for a vacuum

	everDeclared atomic.Bool // declare has succeeded once
}

func newPublisher(d *courier, scheduler *scheduler) *publisher {
	s := &publisher{courier: d, scheduler: scheduler, topics: make(map[string]Topic), woken: make(chan struct{}, 1), littered: make(chan struct{}, 1)}
	s.polling.asleep = true // an earlier process may have left notifications on
	for _, t := range d.Topics {
		s.topics[t.Declared.Name], s.names = t, append(s.names, t.Declared.Name)
	}
	return s
}

// canSend reports whether any broker accepts messages of the topic now.
func (s *publisher) canSend(topic string) bool {
	return slices.ContainsFunc(s.Broker.Brokers(), func(broker string) bool {
		return s.open.accepts(txn.Group{Broker: broker, Topic: topic}) && (!s.topics[topic].Declared.Ordered || !s.open.isRepairing(broker))
	})
}

// limit returns how many messages the budget allows in the next batch.
func (s *publisher) limit() int {
	if time.Since(s.LastRequest()) < aloneAfter {
		return takeBeside
	}
	return takeAlone
}

// step sends the first messages of a topic, and reports whether there may be more.
func (s *publisher) step(running context.Context, g txn.Group) (more bool) {
	topic := g.Topic
	if !s.canSend(topic) {
		return false
	}
	ctx := context.WithoutCancel(running) // messages that were taken have to be finished
	began, limit, open := time.Now(), s.limit(), true
	taken, writeBefore, err := s.Published.TakePublished(ctx, topic, limit, func(all []txn.Publication) { open = s.route(ctx, topic, all) })
	if err != nil {
		s.log.DebugContext(ctx, "taking published messages", "topic", topic, "error", err)
		return false
	}
	if len(taken) == 0 {
		s.noteRemoved(0, true)
		if !open {
			pause.For(running, closedRest)
		}
		return false
	}
	a := newArchive(s.Published, topic)
	last, removed := s.drain(running, &batch{taken: taken, began: began, writeBefore: writeBefore}, a)
	if err := s.finish(ctx, topic, a.end(), last.moved, last.writeBefore); err != nil {
		s.log.WarnContext(ctx, "noting which published messages are visible; they are looked for", "topic", topic, "messages", len(last.taken), "error", err)
		return false
	}
	s.noteRemoved(removed, len(last.taken) < min(limit, partSize))
	for place := range places(last.moved) {
		s.wake(place)
	}
	if len(last.taken) < limit {
		pause.For(ctx, min(time.Duration(len(last.taken))*gatherEach, gatherMost))
	} else if limit == takeBeside {
		pause.For(ctx, min(2*time.Since(began), restMost))
	}
	return removed > 0
}

// drain sends a batch. After each full one without a failure, it takes the next while the archive still works. It returns the last
// batch, and how many messages of all batches leave the table.
func (s *publisher) drain(running context.Context, b *batch, a *archive) (last *batch, removed int) {
	ctx := context.WithoutCancel(running)
	for {
		s.worked.Store(time.Now().UnixNano())
		s.sendInParts(ctx, b, a)
		removed += b.visible + len(b.moved)
		if b.visible < takeAlone || s.limit() < takeAlone || a.failed.Load() || running.Err() != nil || s.hasReconnected(b) {
			return b, removed
		}
		began := time.Now()
		taken, writeBefore, err := s.Published.TakeMorePublished(ctx, a.topic, takeAlone, a.unstored(), func(all []txn.Publication) { s.route(ctx, a.topic, all) })
		if err != nil {
			s.log.DebugContext(ctx, "taking more published messages", "topic", a.topic, "error", err)
		}
		if len(taken) == 0 {
			return b, removed
		}
		b = &batch{taken: taken, began: began, writeBefore: writeBefore}
	}
}

// hasReconnected reports whether a broker may have lost messages of the batch. The archive notices that by the time of the batch, so no
// further one may be taken first.
func (s *publisher) hasReconnected(b *batch) bool {
	return slices.ContainsFunc(s.Broker.Brokers(), func(broker string) bool {
		return !s.watch.inOrder(broker, b.began) && slices.ContainsFunc(b.taken, func(p txn.Publication) bool { return p.Route.Queue.Broker == broker })
	})
}

// finish stores the results. While the database does not answer, it tries again until other processes may take over.
func (s *publisher) finish(ctx context.Context, topic string, sent []txn.Publication, moved []txn.Moved, writeBefore time.Time) error {
	now, last := time.Now(), writeBefore.Add(s.timing.Lease()-s.timing.WriteWithin)
	for {
		err := s.Published.FinishPublished(ctx, topic, sent, now, moved)
		if err == nil || time.Now().After(last) {
			return err
		}
		pause.For(ctx, s.timing.FirstBackoff)
	}
}

// vacuumAfter is the number of sent messages after which the publisher asks for a vacuum. Each batch has to pass the index entries
// of all messages since the last vacuum, and autovacuum comes once a minute at most.
const vacuumAfter = 20_000

// noteRemoved counts messages that have left the table. A vacuum reads the whole index, so it waits for the end of a backlog.
func (s *publisher) noteRemoved(messages int, caughtUp bool) {
	if s.removed.Add(int64(messages)) >= vacuumAfter && caughtUp {
		s.removed.Store(0)
		pause.Wake(s.littered)
	}
}

func (s *publisher) vacuum(ctx context.Context) {
	for pause.Until(ctx, pause.Forever, s.littered) {
		began := time.Now()
		if err := s.Published.VacuumPublished(ctx); err != nil {
			s.log.DebugContext(ctx, "vacuuming published messages; autovacuum does it later", "error", err)
		}
		pause.For(ctx, pause.Rest(began, 0)) // during a long transaction, vacuums remove nothing
	}
}
