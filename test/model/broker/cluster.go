package broker

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/model/world"
)

// Config has the settings of a cluster's brokers.
type Config struct {
	Timing        txn.Timing // limits how long a request is on the network, and how long it waits in a broker
	Brokers       []string
	Queues        int           // queues of the topic on each broker
	CheckAfter    time.Duration // transactionTimeOut: the age at which a half message gets its first check-back
	CheckInterval time.Duration // transactionCheckInterval: the time between check-backs
	MaxChecks     int           // transactionCheckMax: check-backs until the broker gives a half message up
	// transactionOpBatchInterval: how long an ended half message may still get
	// check-backs.
	OpBatchInterval time.Duration
	IndexLag        time.Duration // the longest time by which the index is behind the log
	NoIndex         bool          // messageIndexEnable=false
	SyncFlush       bool          // flushDiskType=SYNC_FLUSH
	FaultRate       float64       // the share of requests that are delayed, get lost or lose their reply, from 0 to 1
}

// Copy is a message that consumers can see.
type Copy struct {
	UniqKey, TxID string
	Queue         txn.Queue
	Removed       bool      // it was written more than RemovalNoticeTime after the removal of its queue
	halfSentAt    time.Time // zero: it was sent as a normal message
	position
}

// position is the position of an entry in a broker's commit log, with the times
// when the entry appears in its queue and in the index.
type position struct {
	offset              int64
	storedAt            time.Time
	queuedAt, indexedAt time.Time
}

// entrySize is the size of every entry in a commit log, so that lost offsets
// are likely to be used again.
const entrySize = 100

// Observer is notified of each event at the moment when it happens.
type Observer interface {
	Visible(c Copy)
	// Ended is called when END_TRANSACTION is executed. m is the half message
	// at the offsets of h, whichever that is.
	Ended(h txn.Half, m txn.Message, d txn.Decision)
	// Confirmed is called when a process learns from a broker that the message
	// is visible.
	Confirmed(m txn.Message)
	// Cut is called for each message that a power cut takes. asks says whether
	// the broker will ask about its half message.
	Cut(c Copy, asks bool)
	// Consumed is called when a consumer group gets a message of the service.
	Consumed(group string, c Copy)
}

// Cluster has all brokers. It is safe for concurrent use.
type Cluster struct {
	w        *world.World
	config   Config
	observer Observer

	mu      sync.Mutex
	brokers map[string]*broker
	clients []*Client
	closed  map[txn.Queue]bool      // queues that can no longer be written
	removed map[txn.Queue]time.Time // queues that can no longer be read, and since when
}

type broker struct {
	name        string
	down        bool
	startedAt   time.Time
	readers     []*reader
	crashed     chan struct{} // closed when the broker goes down, because the replies will then never come
	pausedUntil time.Time     // the broker reads nothing until this time
	indexDelay  time.Duration // how far its index is behind, in addition to the usual time
	indexStart  int64         // the index knows nothing before this offset in the log
	offset      int64
	halves      []*half // the queue of half messages
	copies      []*Copy
	last        position  // the last position in the log
	changes     uint64    // how often the broker has gone down or started
	flushedAt   time.Time // no power cut takes what was stored until this time
	// owed has the UNIQ_KEYs of messages that a power cut has taken while their
	// half messages stayed. The broker does not give these half messages up: a
	// real one asks for eight minutes, which is longer than any fault of a
	// schedule.
	owed map[string]bool
}

// half is an entry in the queue of half messages: a half message or a copy of one.
type half struct {
	message txn.Message
	position
	firstOffset int64 // the offset of the original half message
	bornAt      time.Time
	sentAt      time.Time // by the producer's clock, in milliseconds
	checks      int
	done        bool      // it was ended, given up, or replaced by a copy
	doneAt      time.Time // when Cluster.scan notices done, and stops sending check-backs
	gone        bool      // the broker has lost it
}

// New returns a cluster. Its brokers send check-backs until the world ends.
func New(w *world.World, config Config, observer Observer) *Cluster {
	c := &Cluster{
		w:        w,
		config:   config,
		observer: observer,
		brokers:  make(map[string]*broker),
		closed:   make(map[txn.Queue]bool),
		removed:  make(map[txn.Queue]time.Time),
	}

	for _, name := range config.Brokers {
		c.brokers[name] = &broker{
			name:      name,
			startedAt: time.Now().Add(-time.Hour),
			crashed:   make(chan struct{}),
			owed:      make(map[string]bool),
		}
	}

	for _, name := range config.Brokers {
		go c.scan(name)
	}
	return c
}

// append adds an entry to the log. The caller holds the mutex.
func (c *Cluster) append(b *broker) position {
	now := time.Now()
	b.offset += entrySize
	p := position{offset: b.offset, storedAt: now}

	lag := c.w.Roll(b.name, "lag", "").Within(c.config.IndexLag)
	if !c.w.IsCalm() {
		lag += b.indexDelay
	}

	p.queuedAt = later(now.Add(lag/2), b.last.queuedAt)
	p.indexedAt = later(now.Add(lag), b.last.indexedAt)
	b.last = p

	return p
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func (c *Cluster) storeHalf(b *broker, m txn.Message, sentAt time.Time) txn.Half {
	p := c.append(b)
	b.halves = append(b.halves, &half{
		message:     m,
		position:    p,
		firstOffset: p.offset,
		bornAt:      p.storedAt,
		sentAt:      sentAt,
	})
	c.sync(b)

	return txn.Half{
		UniqKey:         m.UniqKey,
		Broker:          b.name,
		CommitLogOffset: p.offset,
		QueueOffset:     int64(len(b.halves) - 1),
		TransactionID:   m.UniqKey,
	}
}

// halfAt returns the half message at the offsets of h, or nil. Like
// END_TRANSACTION, it compares no ids.
func (b *broker) halfAt(h txn.Half) *half {
	if h.QueueOffset < 0 || h.QueueOffset >= int64(len(b.halves)) {
		return nil
	}

	if entry := b.halves[h.QueueOffset]; !entry.gone && entry.offset == h.CommitLogOffset {
		return entry
	}
	return nil
}

// end executes END_TRANSACTION, even if it was executed before.
func (c *Cluster) end(b *broker, entry *half, h txn.Half, d txn.Decision) {
	if entry.message.TxID != "" {
		c.observer.Ended(h, entry.message, d)
	}

	if d == txn.DecisionCommit {
		c.makeVisible(b, entry.message, entry.sentAt)
	}

	if !entry.done {
		opDelay := c.w.Roll(b.name, "op", h.UniqKey).Within(c.config.OpBatchInterval)
		entry.done = true
		entry.doneAt = time.Now().Add(opDelay)
	}
}

// makeVisible makes a message visible.
func (c *Cluster) makeVisible(b *broker, m txn.Message, halfSentAt time.Time) {
	shown := &Copy{
		UniqKey:    m.UniqKey,
		TxID:       m.TxID,
		Queue:      m.Queue,
		Removed:    c.isUnread(m.Queue),
		halfSentAt: halfSentAt,
		position:   c.append(b),
	}
	b.copies = append(b.copies, shown)
	c.observer.Visible(*shown)
}

// scan sends check-backs, and gives up half messages about which it has asked
// too often.
func (c *Cluster) scan(name string) {
	b := c.brokers[name]
	time.Sleep(c.w.Roll(name, "scan", "").Within(c.config.CheckInterval))

	for !c.w.Ended() {
		c.mu.Lock()
		now := time.Now()
		if !b.down && !b.pausedUntil.After(now) {
			for _, entry := range slices.Clone(b.halves) {
				c.check(b, entry, now)
			}
		}
		c.mu.Unlock()

		time.Sleep(c.config.CheckInterval)
	}
}

// isOpen reports whether the broker still asks about the half message.
func (h *half) isOpen(now time.Time) bool { return (!h.done || h.doneAt.After(now)) && !h.gone }

// check copies a half message that is due, and asks a random process about the
// copy. The caller holds the mutex.
func (c *Cluster) check(b *broker, entry *half, now time.Time) {
	if !entry.isOpen(now) || now.Sub(entry.bornAt) < c.config.CheckAfter {
		return
	}

	entry.done = true
	entry.doneAt = now
	if entry.checks >= c.config.MaxChecks && !b.owed[entry.message.UniqKey] {
		c.w.Trace(b.name, "gives half message %s of %s up", entry.message.UniqKey, entry.message.TxID)
		return
	}

	p := c.append(b)
	b.halves = append(b.halves, &half{
		message:     entry.message,
		position:    p,
		firstOffset: entry.firstOffset,
		bornAt:      entry.bornAt,
		sentAt:      entry.sentAt,
		checks:      entry.checks + 1,
	})

	h := txn.Half{
		UniqKey:         entry.message.UniqKey,
		Broker:          b.name,
		CommitLogOffset: p.offset,
		QueueOffset:     int64(len(b.halves) - 1),
		TransactionID:   entry.message.UniqKey,
		FromCheck:       true,
		StoredAt:        entry.sentAt,
	}

	roll := c.w.Roll(b.name, "ask", entry.message.UniqKey)
	live := slices.DeleteFunc(slices.Clone(c.clients), func(client *Client) bool { return client.life.IsDead() })
	if len(live) == 0 || c.drawFault(roll) {
		return
	}

	client := live[roll.Below(len(live))]
	h.Connection = client.connection(b)
	c.w.After(roll.Within(5*time.Millisecond), func() {
		if client.life.Pass(h.UniqKey) && client.Checkback != nil {
			c.w.Trace(client.life.Name, "is asked about half message %s of %s", h.UniqKey, entry.message.TxID)
			client.Checkback(entry.message, h)
		}
	})
}

func (c *Cluster) drawFault(roll *world.Roll) bool {
	return roll.Chance(c.config.FaultRate) && !c.w.IsCalm()
}

// isIndexed reports whether the broker's index knows the entry at this place.
func (c *Cluster) isIndexed(b *broker, p position) bool {
	return !c.config.NoIndex && p.offset >= b.indexStart && !p.indexedAt.After(time.Now())
}

// Undecided counts the transactions' half messages about which brokers still ask.
func (c *Cluster) Undecided() int {
	c.mu.Lock()
	defer c.mu.Unlock()

	n := 0
	now := time.Now()
	for _, b := range c.brokers {
		for _, entry := range b.halves {
			if entry.isOpen(now) && entry.message.TxID != "" {
				n++
			}
		}
	}

	return n
}

// Stop pauses a broker for this time. When it wakes up, it reads everything
// that was sent in the meantime.
func (c *Cluster) Stop(name string, d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()

	b := c.brokers[name]
	b.pausedUntil = later(time.Now().Add(d), b.pausedUntil)
}

// FallBehind delays the broker's index.
func (c *Cluster) FallBehind(name string, by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.brokers[name].indexDelay = by
}

// Crash kills a broker. Confirmed messages survive. The broker forgets which
// half messages it has ended most recently (see Config.OpBatchInterval), and
// loses the index file that it was writing. It indexes again only from the
// offset where its recovery begins. Crash returns false if the broker was
// already down.
func (c *Cluster) Crash(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	b := c.brokers[name]
	if b.down {
		return false
	}

	c.crash(b, time.Now())
	return true
}

// crash kills a broker whose log is complete up to keptUntil. The caller
// holds the mutex.
func (c *Cluster) crash(b *broker, keptUntil time.Time) {
	b.down = true
	b.changes++
	close(b.crashed)

	b.crashReaders()
	for _, entry := range b.halves {
		if entry.done && entry.doneAt.After(keptUntil) {
			entry.done = false
		}
	}

	b.indexStart = int64(c.w.Roll(b.name, "hole", "").Below(int(b.offset) + 2*entrySize))
}

// LoseHalves makes a broker lose its half messages for good.
func (c *Cluster) LoseHalves(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, entry := range c.brokers[name].halves {
		entry.gone = true
	}
}

// Restart starts a broker again after a crash. New entries reach queues and
// index late at first. Old entries do not, because a broker indexes the
// recovered part of its log before it accepts connections
// (DefaultMessageStore.recover).
func (c *Cluster) Restart(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	b := c.brokers[name]
	b.down = false
	b.crashed = make(chan struct{})
	b.pausedUntil = time.Time{}
	b.changes++
	b.startedAt = time.Now()

	recovered := time.Now().Add(c.w.Roll(name, "recovery", "").Within(2 * time.Second))
	b.last.queuedAt = later(recovered, b.last.queuedAt)
	b.last.indexedAt = later(recovered, b.last.indexedAt)

	c.w.Trace(name, "starts again")
}

// Close stops writes to the queue. That is the first step of its removal.
func (c *Cluster) Close(q txn.Queue) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed[q] = true
}

// Remove removes the queue from the topic, so that consumers no longer read it.
func (c *Cluster) Remove(q txn.Queue) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removed[q] = time.Now()
}

// RemovalNoticeTime is how long messages may still be written to a removed
// queue, where nobody reads them, before the service could notice; see the
// assumptions in docs/guarantees.md.
const RemovalNoticeTime = 5 * time.Second

// isUnread reports whether the queue was removed so long ago that the service
// should have noticed.
func (c *Cluster) isUnread(q txn.Queue) bool {
	at, ok := c.removed[q]
	return ok && time.Since(at) > RemovalNoticeTime
}

// Queues returns the topic's queues that consumers read, and those of them that
// can be written, sorted.
func (c *Cluster) Queues() (readable, writable []txn.Queue) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, name := range c.config.Brokers {
		for id := range c.config.Queues {
			q := txn.Queue{Broker: name, ID: id}
			if _, removed := c.removed[q]; removed {
				continue
			}
			readable = append(readable, q)
			if !c.closed[q] {
				writable = append(writable, q)
			}
		}
	}

	return readable, writable
}

// Connect returns the connection of a new process. Its message ids begin with
// the number.
func (c *Cluster) Connect(life *world.Life, number int) *Client {
	c.mu.Lock()
	defer c.mu.Unlock()

	client := &Client{
		cluster:     c,
		w:           c.w,
		life:        life,
		prefix:      padZeros(strconv.Itoa(number), 20),
		disconnects: make(map[string]uint64),
	}
	c.clients = append(c.clients, client)

	return client
}

func padZeros(s string, length int) string {
	for len(s) < length {
		s = "0" + s
	}
	return s
}
