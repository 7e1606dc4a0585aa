package delivery

import (
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// stallLasts is how long a stall counts after a batch has shown it. Without this limit, it would stay when another process sends
// the messages.
const stallLasts = 5 * time.Second

// stalls has, by topic, the reason why messages wait for a queue. It is safe for concurrent use. The zero value is ready.
type stalls struct {
	mu      sync.Mutex
	byTopic map[string]stall
}

type stall struct {
	place int64 // of the first message that is known to wait
	why   string
	seen  time.Time
}

// note records that the message at this place has no queue. It returns true if the topic had no stall.
func (s *stalls) note(topic string, place int64, why string) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.byTopic[topic]
	if isNew = time.Since(known.seen) > stallLasts; isNew || place <= known.place {
		known.place, known.why = place, why
	}
	known.seen = time.Now()
	if s.byTopic == nil {
		s.byTopic = make(map[string]stall)
	}
	s.byTopic[topic] = known
	return isNew
}

// end forgets the topic's stall if its message has a queue in this batch.
func (s *stalls) end(topic string, all []txn.Publication) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, ok := s.byTopic[topic]
	for i := 0; ok && i < len(all); i++ {
		if all[i].Place == known.place && all[i].Route.Queue.Broker != "" {
			delete(s.byTopic, topic)
		}
	}
}

// reasons returns, by topic, why published messages wait for a queue now. The texts are safe to show to anybody.
func (s *stalls) reasons() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	reasons := make(map[string]string)
	for topic, known := range s.byTopic {
		if time.Since(known.seen) <= stallLasts {
			reasons[topic] = "published messages wait for a queue, and are sent when they have one: " + known.why
		}
	}
	return reasons
}
