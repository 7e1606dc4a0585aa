// Package publishing sends the messages that were published in SQL, with txsvc.publish.
//
// It takes the first messages of a topic, sends them, and stores in bulk which ones are visible. Some messages cannot be
// sent like that: they may already have been sent, their broker does not answer while others do, the broker refuses them,
// or they are behind such a message in an ordered topic. These become pending transactions, and are delivered like the
// messages of kinds.
package publishing

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/groups"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// The budget of the relay. Large batches cost least, but each keeps two cores busy for a fifth of a second. So while
// this process gets requests, it takes small batches, and rests after each full one twice as long as it took.
const (
	takeAlone  = 8000
	takeBeside = 128
	aloneAfter = time.Second           // without a request
	restMost   = 50 * time.Millisecond // a slow batch has mostly waited
)

// A relay that has caught up lets messages gather, the longer the more there were, because each batch costs two database
// transactions and a request to each queue.
const (
	gatherEach = time.Millisecond
	gatherMost = 20 * time.Millisecond
)

// closedRest is the pause after a batch of a topic that has no queue.
const closedRest = time.Second

// Store has the published messages.
type Store interface {
	// DeclaredTopics returns the declared topics among the names, with the settings of the process that declared them last.
	DeclaredTopics(ctx context.Context, names []string) ([]txn.DeclaredTopic, error)
	// Declare stores the topics to which messages can be published.
	Declare(ctx context.Context, topics []txn.DeclaredTopic) error
	// WaitingTopics returns the topics that have messages to send.
	WaitingTopics(ctx context.Context, topics []string) ([]string, error)
	// TakePublished takes up to limit messages from the front of the topic, and calls route to choose their queues. It
	// returns the messages that have a queue. This process may send them until writeBefore. It returns none while another
	// process sends. Later calls pass over messages that route has marked with Waits, and retry them now and then.
	TakePublished(ctx context.Context, topic string, limit int, route func([]txn.Publication)) (taken []txn.Publication, writeBefore time.Time, err error)
	// TakeMorePublished takes further messages, after all that this process has taken have become visible. unarchived has those for
	// which ArchivePublished has not succeeded yet. It returns none if another process has taken over.
	TakeMorePublished(ctx context.Context, topic string, limit int, unarchived []txn.Publication, route func([]txn.Publication)) (
		taken []txn.Publication, writeBefore time.Time, err error)
	// ArchivePublished stores that some of the taken messages are visible, while others are still being sent.
	ArchivePublished(ctx context.Context, topic string, sent []txn.Publication, at time.Time) error
	// VacuumPublished frees the space of sent messages, if this process has the right to.
	VacuumPublished(ctx context.Context) error
	// FinishPublished ends what TakePublished began. Messages that are neither in sent nor in moved were certainly not
	// sent, and stay in place.
	FinishPublished(ctx context.Context, topic string, sent []txn.Publication, at time.Time, moved []txn.Moved) error
	// AdoptPublished makes the messages that dead processes were sending pending transactions, and returns their number.
	AdoptPublished(ctx context.Context) (int64, error)
	// NotifyOn asks publishers to send notifications from now on. It returns false if they cannot.
	NotifyOn(ctx context.Context, topics []string) (bool, error)
	// NotifyOff ends the notifications.
	NotifyOff(ctx context.Context, topics []string) error
}

// Router picks queues.
type Router interface {
	Route(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error)
	// RouteKnown is like Route, but uses the last known queues.
	RouteKnown(ctx context.Context, d txn.Destination, in txn.SelectorInput) (txn.Route, error)
	// Unread reports, from memory, whether consumers are known not to read the queue now.
	Unread(topic string, q txn.Queue) bool
	// Removed reports whether the topic no longer has the queue. A topic that is only closed for reading still has its queues.
	Removed(ctx context.Context, topic string, q txn.Queue) (bool, error)
}

// Availability knows where messages can be sent now.
type Availability interface {
	// IsOpen reports whether the broker accepts messages of the topic now.
	IsOpen(name txn.Group) bool
	// Brokers returns the brokers that accept messages of the topic now.
	Brokers(topic string) []string
}

// Outbox sends messages.
type Outbox interface {
	// Send makes messages visible, and returns the ids of the ones that are known to be. Messages of one queue keep their
	// order. Ends gets the others.
	Send(ctx context.Context, claims []txn.Claim) map[string]bool
}

// Ports are the interfaces that a Sender uses.
type Ports struct {
	Store        Store
	Router       Router
	Availability Availability
	Outbox       Outbox
	Ends         *Ends // replaces the table of transactions in the Outbox
	// Wake starts the delivery of a pending transaction soon.
	Wake func(txn.Waiting)
	// LastRequest returns when this process last got a request.
	LastRequest func() time.Time
}

// Sender sends published messages. It is safe for concurrent use.
type Sender struct {
	ports    Ports
	topics   map[string]Topic
	names    []string
	declared []txn.DeclaredTopic
	timing   txn.Timing
	log      *slog.Logger
	runner   *groups.Runner[string]
	woken    chan struct{}
	worked   atomic.Int64 // when messages were last taken, in Unix nanoseconds
	stalls   stalls
	removed  atomic.Int64  // messages since the last vacuum
	littered chan struct{} // asks for a vacuum

	everDeclared atomic.Bool // Declare has succeeded once
}

// Topic is a topic to which messages can be published.
type Topic struct {
	Destination txn.Destination
	Declared    txn.DeclaredTopic
}

// New returns a Sender for the topics. Messages are only sent while Run is running.
func New(ports Ports, topics []Topic, timing txn.Timing, log *slog.Logger) *Sender {
	s := &Sender{
		ports: ports, topics: make(map[string]Topic, len(topics)), timing: timing, log: log,
		woken: make(chan struct{}, 1), littered: make(chan struct{}, 1),
	}
	for _, t := range topics {
		s.topics[t.Declared.Name] = t
		s.names = append(s.names, t.Declared.Name)
		s.declared = append(s.declared, t.Declared)
	}
	s.runner = groups.NewRunner(func(topic string) bool { return len(ports.Availability.Brokers(topic)) > 0 }, s.step)
	return s
}

// Wake says that there may be new messages.
func (s *Sender) Wake() { pause.Wake(s.woken) }

// limit returns how many messages the budget allows in the next batch.
func (s *Sender) limit() int {
	if time.Since(s.ports.LastRequest()) < aloneAfter {
		return takeBeside
	}
	return takeAlone
}

// step sends the first messages of a topic, and reports whether there may be more.
func (s *Sender) step(running context.Context, topic string) (more bool) {
	if len(s.ports.Availability.Brokers(topic)) == 0 {
		return false
	}
	ctx := context.WithoutCancel(running) // messages that were taken have to be finished
	began, limit, open := time.Now(), s.limit(), true
	taken, writeBefore, err := s.ports.Store.TakePublished(ctx, topic, limit, func(all []txn.Publication) { open = s.route(ctx, topic, all) })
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
	a := newArchive(s.ports.Store, topic)
	last, removed := s.drain(running, &batch{taken: taken, writeBefore: writeBefore}, a)
	if err := s.finish(ctx, topic, a.end(), last.moved, last.writeBefore); err != nil {
		s.log.WarnContext(ctx, "noting which published messages are visible; they are looked for", "topic", topic, "messages", len(last.taken), "error", err)
		return false
	}
	s.noteRemoved(removed, len(last.taken) < min(limit, partSize))
	for place := range places(last.moved) {
		s.ports.Wake(place)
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
func (s *Sender) drain(running context.Context, b *batch, a *archive) (last *batch, removed int) {
	ctx := context.WithoutCancel(running)
	for {
		s.worked.Store(time.Now().UnixNano())
		s.sendInParts(ctx, b, a)
		removed += b.visible + len(b.moved)
		if b.visible < takeAlone || s.limit() < takeAlone || a.failed.Load() || running.Err() != nil {
			return b, removed
		}
		taken, writeBefore, err := s.ports.Store.TakeMorePublished(ctx, a.topic, takeAlone, a.unstored(), func(all []txn.Publication) { s.route(ctx, a.topic, all) })
		if err != nil {
			s.log.DebugContext(ctx, "taking more published messages", "topic", a.topic, "error", err)
		}
		if len(taken) == 0 {
			return b, removed
		}
		b = &batch{taken: taken, writeBefore: writeBefore}
	}
}

// finish stores the results. While the database does not answer, it tries again until other processes may take over.
func (s *Sender) finish(ctx context.Context, topic string, sent []txn.Publication, moved []txn.Moved, writeBefore time.Time) error {
	now, last := time.Now(), writeBefore.Add(s.timing.Lease()-s.timing.WriteWithin)
	for {
		err := s.ports.Store.FinishPublished(ctx, topic, sent, now, moved)
		if err == nil || time.Now().After(last) {
			return err
		}
		pause.For(ctx, s.timing.FirstBackoff)
	}
}
