package health

import (
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// Topic says how the deliveries of one topic to one broker are doing. The zero
// value means that the last delivery has succeeded.
type Topic struct {
	Paused  bool   // the next try has to wait
	Refused bool   // the broker has refused the last try, and not because it was busy
	Why     string // the last failure, for users
}

// topicPause is the backoff of a topic on a broker.
type topicPause struct {
	failures int
	until    time.Time
	refused  bool
	why      string
}

func (p *topicPause) at(now time.Time) Topic {
	if p == nil {
		return Topic{}
	}

	return Topic{Paused: !now.After(p.until), Refused: p.refused && now.Sub(p.until) < observationTTL, Why: p.why}
}

// Topic returns how the topic is doing on the broker.
func (b *Board) Topic(g txn.Group) Topic {
	b.mu.Lock()
	defer b.mu.Unlock()

	return b.recordOf(g.Broker).topics[g.Topic].at(time.Now())
}

// PauseTopic records a failed delivery, and returns for how long the topic pauses
// on the broker. Each failure makes the next pause longer, unless the broker was
// only busy.
func (b *Board) PauseTopic(g txn.Group, failure error) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()

	topics := b.recordOf(g.Broker).topics
	p := topics[g.Topic]
	if p == nil {
		p = &topicPause{}
		topics[g.Topic] = p
	}

	reason := txn.ReasonOf(failure)
	p.why = txn.FailureReason(failure)
	p.refused = reason == txn.ReasonFailed || reason == txn.ReasonNoQueue || reason == txn.ReasonSettings

	switch now := time.Now(); {
	case !now.After(p.until): // another queue of the topic has already failed
	case reason == txn.ReasonBusy:
		p.until = now.Add(b.timing.BusyPause)
	default:
		delays := pause.Backoff{First: b.timing.FirstBackoff, Max: b.timing.MaxBackoff}
		p.until = now.Add(delays.After(p.failures))
		p.failures++
	}

	return time.Until(p.until).Round(time.Millisecond)
}

// ResumeTopic ends the pause of the topic on the broker, and forgets its failures.
func (b *Board) ResumeTopic(g txn.Group) {
	b.mu.Lock()
	defer b.mu.Unlock()

	delete(b.recordOf(g.Broker).topics, g.Topic)
}

// RefusedTopics returns, by topic, why a broker refuses its messages now. The
// texts are safe to show to anybody.
func (b *Board) RefusedTopics() map[string]string {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	reasons := make(map[string]string)
	for broker, r := range b.records {
		for topic, p := range r.topics {
			if p.at(now).Refused {
				why := "messages wait, because broker " + broker + " refuses them: " + p.why
				reasons[topic] = max(reasons[topic], why) // the same one of several brokers each time
			}
		}
	}

	return reasons
}
