package published

import (
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/util/budget"
)

// retryInterval is the shortest pause between two passes over the messages that wait
// for a queue.
const retryInterval = time.Second

// unrouted remembers where the messages are for which the selector finds no
// queue now. They stay in txsvc.published, and may fill many batches. So
// batches begin behind them, and now and then a batch retries the next part of
// them. That retry also finds messages that a late COMMIT has added among them.
// It is safe for concurrent use.
type unrouted struct {
	budget *budget.Time

	mu      sync.Mutex
	byTopic map[string]waitingPart
}

// waitingPart is the front of a topic, up to its last message that waits. The
// zero value means that no message waits.
type waitingPart struct {
	last    int64     // sequence number of the last message that waits
	retried int64     // sequence number behind which the next retry begins
	due     time.Time // of the next retry
}

// after returns the sequence number behind which the next batch of the topic begins.
func (w *unrouted) after(topic string) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()

	part := w.byTopic[topic]
	if time.Now().Before(part.due) {
		return part.last
	}
	return part.retried
}

// hasWork reports whether a batch is worth reading, given the sequence number of the
// topic's newest message.
func (w *unrouted) hasWork(topic string, newest int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	part := w.byTopic[topic]
	return newest > part.last || !time.Now().Before(part.due)
}

// batchOutcome describes a batch after its queues were chosen.
type batchOutcome struct {
	after        int64 // the batch began behind this sequence number
	end          int64 // sequence number of its last message; 0: it was empty
	lastUnrouted int64 // sequence number of its last message that waits; 0: there is none
}

// record advances the waiting part of a topic after a batch that began at the
// given time.
func (w *unrouted) record(topic string, o batchOutcome, began time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if o.after == 0 && o.lastUnrouted == 0 {
		delete(w.byTopic, topic)
		return
	}

	part := w.byTopic[topic]
	if isRetry := o.after == part.retried; isRetry {
		// One run in a stalled database can earn a throttle of many minutes.
		throttle := min(w.budget.Charge("unrouted messages", time.Since(began), topic), postgres.LongTimeout)
		part.retried = o.end

		if o.end == 0 || o.end >= part.last {
			part.retried = 0
			throttle = max(throttle, retryInterval)
		}
		part.due = time.Now().Add(throttle)
	}
	part.last = max(part.last, o.lastUnrouted)

	if w.byTopic == nil {
		w.byTopic = make(map[string]waitingPart)
	}
	w.byTopic[topic] = part
}
