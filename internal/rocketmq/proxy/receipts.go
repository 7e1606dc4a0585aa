package proxy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/proxy/wire"
	"github.com/txsvc/txsvc/internal/txn"
)

// This file notices from a proxy's receipts that a broker has lost messages. A
// queue's offsets only grow, unless the broker loses the end of its log. Package
// repair shares the highest offsets between replicas, and resends the messages.

// halfLog names the one queue in which a broker keeps all half messages. The names of
// other logs begin with their topic, which has no blank.
const halfLog = " half"

// offsetLog is a set of queues whose receipts cannot be told apart. It is a single
// queue, except in a NORMAL topic.
type offsetLog struct {
	broker, name string
	queues       int
}

// receipt is the offset at which a message was stored.
type receipt struct {
	log     offsetLog // zero: the offset is unknown, or says nothing
	offset  int64
	isProbe bool

	// The state before the message was sent. Later receipts may be for later messages.
	incarnation string
	highs       []int64
}

// rank returns the number of queues that had reached the offset before the message was
// sent. The message is in none of them, unless a broker has lost messages.
func (r *receipt) rank() (n int) {
	for n < len(r.highs) && r.highs[n] >= r.offset {
		n++
	}
	return n
}

func (r *receipt) goesBack() bool { return r.log.queues > 0 && r.rank() >= r.log.queues }

// receiptBook has the highest offsets of all brokers. Its zero value is ready, and it is
// safe for concurrent use.
type receiptBook struct {
	mu         sync.Mutex
	brokers    map[string]*brokerReceipts
	hasOffsets bool // an offset was above 0, so the proxy does fill the field in
}

type brokerReceipts struct {
	incarnation string
	connection  uint64 // grows with each setback and each incarnation
	// highs has, by log, an offset for each rank; see txn.HighOffset. Its slices are
	// replaced, and never changed.
	highs   map[string][]int64
	news    map[logRank]txn.HighOffset
	setback *txn.Setback
	repeats map[string]map[int64]int // by log and offset; see countRepeats

	messageAt time.Time // of the last receipt, except those of probes
	halfAt    time.Time // of the last receipt of a half message
}

type logRank struct {
	log  string
	rank int
}

// lock returns the state of a broker. The caller has to unlock the book.
func (book *receiptBook) lock(broker string) *brokerReceipts {
	book.mu.Lock()

	if book.brokers == nil {
		book.brokers = make(map[string]*brokerReceipts)
	}
	if book.brokers[broker] == nil {
		book.brokers[broker] = new(brokerReceipts)
		book.brokers[broker].begin("")
	}

	return book.brokers[broker]
}

func (b *brokerReceipts) begin(incarnation string) {
	b.incarnation = incarnation
	b.connection++
	b.highs = make(map[string][]int64)
	b.news = make(map[logRank]txn.HighOffset)
	b.setback = nil
	b.repeats = make(map[string]map[int64]int)
}

// maxCountedOffsets limits the offsets of a log whose receipts are counted.
const maxCountedOffsets = 4096

// countRepeats returns the number of earlier receipts with the same offset. Each was for
// another queue, even if the messages were sent at the same time.
func (b *brokerReceipts) countRepeats(r *receipt) int {
	if r.log.queues == 1 {
		return 0
	}

	counts := b.repeats[r.log.name]
	if counts == nil || len(counts) >= maxCountedOffsets {
		counts = make(map[int64]int)
		b.repeats[r.log.name] = counts
	}
	counts[r.offset]++

	return min(counts[r.offset], r.log.queues) - 1
}

// raise stores an offset, and reports whether it is higher than the known one.
func (b *brokerReceipts) raise(h txn.HighOffset) bool {
	highs := b.highs[h.Log]
	if h.Rank < len(highs) && highs[h.Rank] >= h.Offset {
		return false
	}

	highs = slices.Clone(highs)
	for len(highs) <= h.Rank {
		highs = append(highs, -1)
	}
	highs[h.Rank] = h.Offset
	b.highs[h.Log] = highs

	return true
}

// expect returns the receipt of a message that is about to be sent, without its offset.
func (book *receiptBook) expect(log offsetLog) receipt {
	if log.queues == 0 {
		return receipt{}
	}

	b := book.lock(log.broker)
	defer book.mu.Unlock()

	return receipt{log: log, incarnation: b.incarnation, highs: b.highs[log.name]}
}

// add records a receipt. If it goes back, the further suspects may have lost messages too.
func (book *receiptBook) add(r receipt, suspects ...string) {
	if r.log.queues == 0 {
		return
	}

	b := book.lock(r.log.broker)
	defer book.mu.Unlock()

	now := time.Now()
	book.hasOffsets = book.hasOffsets || r.offset > 0
	if !r.isProbe {
		b.messageAt = now
	}
	if r.log.name == halfLog {
		b.halfAt = now
	}

	switch {
	case r.incarnation != b.incarnation, b.setback != nil: // the resend covers this message
	case !r.goesBack():
		b.addHigh(txn.HighOffset{Log: r.log.name, Rank: max(r.rank(), b.countRepeats(&r)), Offset: r.offset, Since: now})
	case book.hasOffsets:
		suspects = append(suspects, r.log.broker, txn.AnyQueue.Broker)
		b.setback = &txn.Setback{Log: r.log.name, Rank: r.log.queues - 1, Offset: r.offset, Brokers: suspects}
		b.connection++
	}
}

// addHigh stores an offset of this process, and keeps it for the other replicas.
func (b *brokerReceipts) addHigh(h txn.HighOffset) {
	if !b.raise(h) {
		return
	}

	key := logRank{h.Log, h.Rank}
	if earlier, ok := b.news[key]; ok {
		h.Since = earlier.Since
	}
	b.news[key] = h
}

// logOf returns the log whose offset the message's receipt will name. A delayed message
// waits in a queue of the broker's own, and has no row to resend.
func (p *Client) logOf(m *txn.Message, t wire.MessageType) offsetLog {
	switch t {
	case wire.TypeFIFO:
		return offsetLog{m.Queue.Broker, fmt.Sprintf("%s %d", m.Topic, m.Queue.ID), 1}
	case wire.TypeTransaction:
		return offsetLog{m.Queue.Broker, halfLog, 1}
	case wire.TypeNormal:
		if route := p.cachedRoute(m.Topic); route != nil {
			return route.normalLog(m.Topic)
		}
	}

	return offsetLog{}
}

// normalLog returns all queues of a NORMAL topic, even those of brokers that are away.
// Other queues make another log, because a new queue begins at offset 0.
func (r *knownRoute) normalLog(topic string) offsetLog {
	log := offsetLog{broker: txn.AnyQueue.Broker}
	var shares []string
	for _, s := range slices.Concat(r.Brokers, r.away) {
		if s.Writable > 0 {
			shares = append(shares, fmt.Sprintf("%s:%d", s.Broker, s.Writable))
			log.queues += s.Writable
		}
	}

	slices.Sort(shares)
	log.name = topic + " " + strings.Join(shares, ",")
	return log
}

// addNormalReceipt records a receipt of a NORMAL topic. A low offset counts only if the
// topic has got no new queues meanwhile.
func (p *Client) addNormalReceipt(ctx context.Context, topic string, r receipt) {
	if !r.goesBack() {
		p.receipts.add(r)
		return
	}

	if route, err := p.routeSince(ctx, topic, time.Now()); err == nil && route.normalLog(topic) == r.log {
		p.receipts.add(r, route.brokerNames()...)
	}
}

// Connection implements repair.Proxy.
func (p *Client) Connection(broker string) uint64 {
	b := p.receipts.lock(broker)
	defer p.receipts.mu.Unlock()

	return b.connection
}

// TakeReceipts implements repair.Proxy.
func (p *Client) TakeReceipts(broker string) txn.Receipts {
	b := p.receipts.lock(broker)
	defer p.receipts.mu.Unlock()

	highs := slices.Collect(maps.Values(b.news))
	clear(b.news)

	return txn.Receipts{Incarnation: b.incarnation, Highs: highs, Setback: b.setback}
}

// LearnReceipts implements repair.Proxy.
func (p *Client) LearnReceipts(broker, incarnation string, highs []txn.HighOffset) (connection uint64) {
	b := p.receipts.lock(broker)
	defer p.receipts.mu.Unlock()

	if incarnation != b.incarnation {
		b.begin(incarnation)
	}
	for _, h := range highs {
		b.raise(h)
		p.receipts.hasOffsets = p.receipts.hasOffsets || h.Offset > 0
	}

	if b.setback != nil {
		return 0
	}
	return b.connection
}

// needsProbe reports whether messages may be lost without a receipt that shows it. That
// holds at the start, and until a probe has succeeded long after the last message.
func (book *receiptBook) needsProbe(broker string) bool {
	b := book.lock(broker)
	defer book.mu.Unlock()

	return b.halfAt.Before(b.messageAt.Add(txn.RepairedSpan)) && time.Since(b.halfAt) > refreshInterval
}

// ProbeLog implements repair.Proxy. The probe is a half message that is rolled back at
// once, so it needs a TRANSACTION topic on the broker.
func (p *Client) ProbeLog(ctx context.Context, broker string) error {
	if !p.receipts.needsProbe(broker) || p.isDown(broker) {
		return nil
	}

	for _, topic := range p.transactionTopics() {
		if route := p.cachedRoute(topic); route != nil && route.isWritable(broker) {
			return p.Send(ctx, txn.Message{
				Topic:    topic,
				Queue:    txn.Queue{Broker: broker},
				Kind:     txn.ProbeKind,
				UniqKey:  p.NewUniqKey(),
				ShardKey: txn.ProbeKind,
				Body:     []byte("{}"),
			}, time.Time{})
		}
	}

	return nil
}
