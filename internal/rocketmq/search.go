package rocketmq

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

const (
	// recoveryGroup is the consumer group with which the service reads queues.
	// It commits no offsets.
	recoveryGroup = "txsvc-recovery"
	// recoveryBatchSize is the number of messages that a broker returns at most by
	// default, and maxConcurrentPulls the number of requests at the same time.
	recoveryBatchSize  = 32
	maxConcurrentPulls = 8
	// searchPartSize is the number of messages that a search reads before it checks
	// again which offsets callers still need.
	searchPartSize = maxConcurrentPulls * 8 * recoveryBatchSize
	// searchWaitTimeout is how long a caller waits for a search. Longer searches
	// go on in the background, and the caller asks again later.
	searchWaitTimeout = 300 * time.Millisecond
	// searchRetention is how long a search keeps the result for a message after a
	// caller last asked for it. It outlasts a broker's check-backs about one half
	// message, which reach the replicas in turn.
	searchRetention = 15 * time.Minute
)

type queueKey struct {
	topic string
	queue txn.Queue
}

// searches has one search for each queue in which a message is looked for.
type searches struct {
	mu sync.Mutex
	of map[queueKey]*search
}

// search reads a queue to find the UNIQ_KEYs that callers ask for. When a
// process or a broker comes back, many messages are asked for at once, so each
// message of the queue is read once for all of them. The search remembers only
// the wanted UNIQ_KEYs, so its memory does not grow with the queue.
type search struct {
	queueKey
	// When the connection was made; after a crash, the broker may have other
	// messages at the same offsets.
	connectedAt time.Time

	mu         sync.Mutex
	wanted     map[string]*wanted
	next       int64
	endAtStart *int64 // cached result of endWhenStarted; nil: not known yet
	running    bool
	startedAt  time.Time     // when the search last started to run
	err        error         // of the last part that was read
	read       chan struct{} // closed after each part
}

// wanted is a message that callers ask for.
type wanted struct {
	copies  txn.Copies
	from    int64  // first offset of the range to search
	to      int64  // end of that range, exclusive
	gaps    []span // parts of the range that were not read yet
	askedAt time.Time
}

// span is a range of offsets. It includes from, and excludes to.
type span struct{ from, to int64 }

// subtractSpan removes a span that was read from the gaps.
func subtractSpan(gaps []span, read span) (left []span) {
	for _, g := range gaps {
		if before := (span{g.from, min(g.to, read.from)}); before.from < before.to {
			left = append(left, before)
		}
		if after := (span{max(g.from, read.to), g.to}); after.from < after.to {
			left = append(left, after)
		}
	}
	return left
}

// extend widens the range in which the message is looked for.
func (w *wanted) extend(from, to int64) {
	if w.from == w.to {
		w.from = from
		w.to = from
	}

	if from < w.from {
		w.gaps = append(w.gaps, span{from, w.from})
		w.from = from
	}
	if to > w.to {
		w.gaps = append(w.gaps, span{w.to, to})
		w.to = to
	}
}

// countInQueue counts the copies of a message in the part of its queue that the
// index may not know. It reads a long part in the background: the error then
// has txn.ReasonSearching, and the next call continues.
func (ix *Index) countInQueue(ctx context.Context, m txn.Message, since time.Time, indexed bool) (txn.Copies, error) {
	in, err := ix.unindexedSpan(ctx, m, since, indexed)
	if err != nil || in.from >= in.to {
		return txn.Copies{}, err
	}

	return ix.searchFor(queueKey{m.Topic, m.Queue}).countCopies(ctx, ix, m.UniqKey, in)
}

// unindexedSpan returns the part of the queue, from the time since on, that the
// broker's index may not know. These are the messages from before the broker's
// last start, or all messages if the index does not work.
func (ix *Index) unindexedSpan(ctx context.Context, m txn.Message, since time.Time, indexed bool) (in span, err error) {
	q := m.Queue

	started := time.Time{}
	if indexed {
		started, err = ix.brokerStartTime(ctx, q.Broker)
		if err != nil {
			return span{}, err
		}
	}

	switch {
	case started.IsZero():
		in.to, err = ix.remote.Reader().MaxOffset(ctx, q.Broker, m.Topic, q.ID)
	case started.Before(since):
		return span{}, nil
	default:
		in.to, err = ix.searchFor(queueKey{m.Topic, q}).endWhenStarted(ctx, ix, started)
	}
	if err != nil || in.to == 0 {
		return span{}, err
	}

	in.from, err = ix.remote.Reader().SearchOffset(ctx, q.Broker, m.Topic, q.ID, since)
	return in, err
}

// endWhenStarted returns the offset at which the queue ended when the broker started.
// The offset can be cached as long as the connection lasts.
func (s *search) endWhenStarted(ctx context.Context, ix *Index, started time.Time) (int64, error) {
	s.mu.Lock()
	known := s.endAtStart
	s.mu.Unlock()
	if known != nil {
		return *known, nil
	}

	endAtStart, err := ix.remote.Reader().SearchOffset(ctx, s.queue.Broker, s.topic, s.queue.ID, started)
	if err != nil {
		return 0, err
	}

	end, err := ix.remote.Reader().MaxOffset(ctx, s.queue.Broker, s.topic, s.queue.ID)
	if err != nil {
		return 0, err
	}
	if endAtStart >= end-1 { // if no message is newer than the start, older brokers return the last message's offset
		return end, nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.endAtStart = &endAtStart
	return endAtStart, nil
}

// searchFor returns the search for a queue. It also removes old searches that
// nobody asks for any more.
func (ix *Index) searchFor(of queueKey) *search {
	ix.searches.mu.Lock()
	defer ix.searches.mu.Unlock()

	for each, s := range ix.searches.of {
		if each != of && s.isIdle() {
			delete(ix.searches.of, each)
		}
	}

	s := ix.searches.of[of]
	connectedAt, _ := ix.remote.ConnectedSince(of.queue.Broker)
	if s == nil || !s.connectedAt.Equal(connectedAt) {
		if s != nil {
			s.abandon()
		}
		s = &search{queueKey: of, connectedAt: connectedAt, wanted: make(map[string]*wanted), read: make(chan struct{})}
		ix.searches.of[of] = s
	}

	return s
}

// abandon forgets all wanted messages, so that the search ends.
func (s *search) abandon() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.wanted)
}

func (s *search) isIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.dropExpired()
	return len(s.wanted) == 0 && !s.running
}

// dropExpired drops messages that nobody has asked for recently. The caller holds
// the mutex.
func (s *search) dropExpired() {
	for key, w := range s.wanted {
		if time.Since(w.askedAt) > searchRetention {
			delete(s.wanted, key)
		}
	}
}

// countCopies returns the number of copies of a message in a part of the queue. It
// waits until the search has run for searchWaitTimeout. So further questions join
// a long search at once, and share its pass through the queue.
func (s *search) countCopies(ctx context.Context, ix *Index, uniqKey string, in span) (txn.Copies, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.running {
		s.startedAt = time.Now()
	}
	ctx, cancel := context.WithDeadline(ctx, s.startedAt.Add(searchWaitTimeout))
	defer cancel()

	w := s.wanted[uniqKey]
	if w == nil {
		w = &wanted{}
		s.wanted[uniqKey] = w
	}
	w.askedAt = time.Now()
	w.extend(in.from, in.to)

	for tried := false; len(w.gaps) > 0; tried = true {
		if !s.running {
			if tried && s.err != nil {
				return txn.Copies{}, s.err
			}
			if !ix.startSearch(s) {
				return txn.Copies{}, context.Canceled
			}
		}

		read := s.read
		s.mu.Unlock()
		select {
		case <-read:
		case <-ctx.Done():
		}
		s.mu.Lock()

		if ctx.Err() != nil && len(w.gaps) > 0 {
			return txn.Copies{}, &txn.SendError{
				Outcome: txn.Unsent,
				Reason:  txn.ReasonSearching,
				Detail:  "the service is searching the queue for an earlier attempt",
			}
		}
	}

	return w.copies, nil
}

// startSearch starts to read the queue. It returns false if the client is closed. The
// caller holds the mutex of the search.
func (ix *Index) startSearch(s *search) bool {
	if !ix.goBackground(func() { s.run(ix) }) {
		return false
	}

	s.running = true
	s.err = nil
	return true
}

// run reads the queue until no wanted message has unread offsets, or a read fails.
func (s *search) run(ix *Index) {
	for {
		part, ok := s.nextPart()
		if !ok {
			return
		}

		ctx, cancel := context.WithTimeout(ix.ctx, ix.timing.ReplyTimeout)
		found, err := ix.pull(ctx, s.queueKey, part)
		cancel()

		s.mu.Lock()
		s.recordPart(part, found, err)
		s.mu.Unlock()

		if err != nil {
			return
		}
	}
}

// nextPart returns the next part to read. It continues after the last part if a
// caller needs those offsets, and otherwise begins at the first gap.
func (s *search) nextPart() (nextPart span, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.dropExpired()

	first := span{}
	for _, w := range s.wanted {
		for _, g := range w.gaps {
			if g.from <= s.next && s.next < g.to && g.to > nextPart.to {
				nextPart = span{s.next, g.to}
			}
			if first.to == 0 || g.from < first.from {
				first = g
			}
		}
	}

	if nextPart.to == 0 {
		nextPart = first
	}

	if nextPart.from >= nextPart.to {
		s.running = false
		return span{}, false
	}

	nextPart.to = min(nextPart.to, nextPart.from+searchPartSize)
	return nextPart, true
}

// recordPart records the result of reading a part. The caller holds the mutex.
func (s *search) recordPart(part span, found []txn.Queued, err error) {
	s.err = err
	if err != nil {
		s.running = false
	} else {
		for _, at := range found {
			switch w := s.wanted[at.UniqKey]; {
			case w == nil || !w.isUnread(at.Offset):
			case at.Torn:
				w.copies.Torn++
			default:
				w.copies.Whole++
			}
		}
		for _, w := range s.wanted {
			w.gaps = subtractSpan(w.gaps, part)
		}
		s.next = part.to
	}

	close(s.read)
	s.read = make(chan struct{})
}

// isUnread reports whether the message at this offset has not been read yet.
func (w *wanted) isUnread(offset int64) bool {
	return slices.ContainsFunc(w.gaps, func(g span) bool { return g.from <= offset && offset < g.to })
}
