package publisher

import (
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/stepsize"
)

// obstacleTTL is how long an obstacle counts after a batch has shown it. Without
// this limit, it would stay when another process sends the messages.
const obstacleTTL = 5 * time.Second

// obstacles knows why the messages of a topic wait: they have no queue, or the
// database fails on them. It is safe for concurrent use. The zero value is ready.
type obstacles struct {
	mu      sync.Mutex
	byTopic map[string]*obstacle
}

type obstacle struct {
	// The first message that is known to have no queue.
	unroutedSeq int64
	unroutedWhy string
	unroutedAt  time.Time

	size     stepsize.Size // of the next batch
	failedAt time.Time     // zero: the last batch was taken
	hasMore  bool          // the last batch has left messages behind
}

func (o *obstacle) isUnrouted() bool { return time.Since(o.unroutedAt) <= obstacleTTL }

// of returns the topic's record. The caller must hold the lock.
func (s *obstacles) of(topic string) *obstacle {
	if s.byTopic == nil {
		s.byTopic = make(map[string]*obstacle)
	}
	if s.byTopic[topic] == nil {
		s.byTopic[topic] = new(obstacle)
	}

	return s.byTopic[topic]
}

// addUnrouted records that a message has no queue. It returns true if no other
// message of the topic was known to have none.
func (s *obstacles) addUnrouted(topic string, seq int64, why string) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	o := s.of(topic)
	isNew = !o.isUnrouted()
	if isNew || seq <= o.unroutedSeq {
		o.unroutedSeq = seq
		o.unroutedWhy = why
	}
	o.unroutedAt = time.Now()

	return isNew
}

// dropRouted forgets the topic's unrouted message if it has a queue in this batch.
func (s *obstacles) dropRouted(topic string, all []txn.Publication) {
	s.mu.Lock()
	defer s.mu.Unlock()

	o := s.of(topic)
	for i := range all {
		if all[i].Seq == o.unroutedSeq && all[i].Route.Queue.Broker != "" {
			o.unroutedAt = time.Time{}
		}
	}
}

// limit returns the number of messages in the topic's next round of its own.
func (s *obstacles) limit(topic string) int {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.of(topic).size.Next(backlogRoundSize)
}

// shrink records that the database has failed on a batch of this size. It returns
// true if the topic had no recent failures.
func (s *obstacles) shrink(topic string, size int) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	o := s.of(topic)
	isNew = !o.size.IsReduced()
	o.size.Shrink(size)
	o.failedAt = time.Now()
	o.hasMore = false

	return isNew
}

// grow records that a batch was taken. more says whether the topic has further
// messages.
func (s *obstacles) grow(topic string, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	o := s.of(topic)
	o.failedAt = time.Time{}
	o.hasMore = more
	if more {
		o.size.Grow(backlogRoundSize)
	} else {
		o.size.Reset()
	}
}

// has reports whether the topic has an obstacle.
func (s *obstacles) has(topic string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	o := s.of(topic)
	return o.isUnrouted() || o.size.IsReduced()
}

// hasMore reports whether the topic's last round of its own has left messages behind.
func (s *obstacles) hasMore(topic string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.of(topic).hasMore
}

// reasons returns, by topic, why published messages wait now. The texts are
// safe to show to anybody.
func (s *obstacles) reasons() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()

	reasons := make(map[string]string)
	for topic, o := range s.byTopic {
		switch {
		case time.Since(o.failedAt) <= 2*obstacleTTL: // the next try may itself take obstacleTTL
			reasons[topic] = "cannot read published messages from the database; " +
				"the service retries with smaller batches, and the log has the error"
		case o.isUnrouted():
			reasons[topic] = "published messages wait for a queue, and are sent when they have one: " + o.unroutedWhy
		}
	}

	return reasons
}
