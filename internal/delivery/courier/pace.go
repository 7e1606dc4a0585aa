package courier

import (
	"container/list"
	"slices"
	"sync"
	"time"
)

// answerTTL is how long the time of a broker's last answer counts.
const answerTTL = 5 * time.Second

// pace knows how fast brokers answer. A broker is slow if it needs twice as long as
// the fastest other one, plus a margin. So no broker is slow if all are far away, or
// if this process itself stands still. It is safe for concurrent use.
type pace struct {
	margin time.Duration

	mu       sync.Mutex
	byBroker map[string]*brokerPace
}

type brokerPace struct {
	underWay   list.List // the start time of each request, oldest first
	took       time.Duration
	answeredAt time.Time
}

// begin notes a request. Call end with its result.
func (p *pace) begin(broker string) (end func(error)) {
	p.mu.Lock()
	defer p.mu.Unlock()

	b := p.byBroker[broker]
	if b == nil {
		b = &brokerPace{}
		p.byBroker[broker] = b
	}

	began := time.Now()
	request := b.underWay.PushBack(began)

	return func(err error) {
		p.mu.Lock()
		defer p.mu.Unlock()

		b.underWay.Remove(request)
		if took := time.Since(began); err == nil || took > p.margin { // a quick refusal is no measure
			b.took = took
			b.answeredAt = time.Now()
		}
	}
}

// delay returns the time of the last answer, or the age of an older request.
func (b *brokerPace) delay(now time.Time) (d time.Duration, isKnown bool) {
	if now.Sub(b.answeredAt) < answerTTL {
		d = b.took
		isKnown = true
	}
	if oldest := b.underWay.Front(); oldest != nil {
		began, _ := oldest.Value.(time.Time)
		d = max(d, now.Sub(began))
		isKnown = true
	}

	return d, isKnown
}

// slow returns the slow brokers, sorted.
func (p *pace) slow() (brokers []string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := time.Now()
	delays := make(map[string]time.Duration, len(p.byBroker))
	fastest := answerTTL
	for name, b := range p.byBroker {
		if d, isKnown := b.delay(now); isKnown {
			delays[name] = d
			fastest = min(fastest, d)
		}
	}

	for name, d := range delays {
		if d > 2*fastest+p.margin {
			brokers = append(brokers, name)
		}
	}
	slices.Sort(brokers)

	return brokers
}
