// Package outbox delivers rows without a half message. It sends their messages as normal ones, in batches per queue.
package outbox

import (
	"context"
	"hash/fnv"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/delivery/groups"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	claimLimit = 500     // rows per claim
	parallel   = 32      // limit on concurrent sends, and on concurrent searches for earlier copies
	path       = "relay" // value of the label "path" in metrics
)

// Claims leases rows.
type Claims interface {
	// ClaimOutbox leases rows without a half message that belong to no line. The rows that are due for longest come first.
	ClaimOutbox(ctx context.Context, broker, topic string, limit int) ([]txn.Claim, error)
}

// Rows stores the results of deliveries.
type Rows interface {
	// MarkAll writes the delivered marks, and returns when the table has them.
	MarkAll(ctx context.Context, ids []string, at time.Time) error
	// MarkDelivered returns at once, and writes one delivered mark later; see txn.Store.
	MarkDelivered(id string, at time.Time, ordered bool)
	// HandOver makes the tracked row of the attempt that began at this time pending, so that the row can be claimed. It has no
	// effect on other rows; see txn.Store.
	HandOver(began time.Time)
	// Park releases a lease, and prevents further claims of the row until an operator asks for a redelivery.
	Park(ctx context.Context, lease txn.Lease, reason string) error
}

// History stores the unusual events of transactions.
type History interface {
	// Note adds an event with the present time. It returns at once.
	Note(id string, e txn.Event)
}

// Broker sends messages. Errors are as for txn.Broker.
type Broker interface {
	// Send sends the message as a normal one, with its UNIQ_KEY, to its queue. It does not write the request to the connection
	// after writeBefore.
	Send(ctx context.Context, m txn.Message, writeBefore time.Time) error
	// SendBatch sends several messages of one topic and queue. They become visible in their order, all or none.
	SendBatch(ctx context.Context, messages []txn.Message, writeBefore time.Time) error
	// Size returns how many bytes a message takes in a batch.
	Size(m *txn.Message) int
}

// Queues knows which queues consumers read.
type Queues interface {
	// Unread reports, from memory, whether consumers are known not to read the queue now.
	Unread(topic string, q txn.Queue) bool
}

// Availability knows where messages can be sent now.
type Availability interface {
	// IsOpen reports whether the broker accepts messages of the topic now.
	IsOpen(name txn.Group) bool
	// BackOff pauses the topic on the broker, and returns for how long.
	BackOff(name txn.Group, busy bool) time.Duration
	// Reopen ends the pause that BackOff began.
	Reopen(name txn.Group)
}

// Claimed handles single claimed rows.
type Claimed interface {
	// RerouteRetired moves claims whose broker is gone for good to other queues, releases their leases, and returns the other
	// claims.
	RerouteRetired(ctx context.Context, claims []txn.Claim, path string) (rest []txn.Claim)
	// Look finds out whether an earlier holder of the lease has made the message visible. If that is not known yet, Look releases
	// the lease.
	Look(ctx context.Context, c txn.Claim, path string) (visible, known bool)
	// Reroute moves a row to another queue if its own was removed, and releases the lease. It returns false if the queue
	// exists.
	Reroute(ctx context.Context, c txn.Claim, path string) bool
	// GiveBack releases leases under which nothing was sent. why is the error that prevented sending, or nil.
	GiveBack(ctx context.Context, claims []txn.Claim, why error)
	// Recount schedules a count of the message's copies some time after its delivery, to detect duplicates.
	Recount(c txn.Claim)
}

// Ports are the interfaces that an Outbox uses.
type Ports struct {
	Claims       Claims
	Rows         Rows
	History      History
	Broker       Broker
	Queues       Queues
	Availability Availability
	Claimed      Claimed
	// Singly is set if the broker accepts no batches. Several messages of a queue are then sent concurrently, but only one per
	// shard key.
	Singly bool
}

// Outbox delivers rows without half messages. It is safe for concurrent use.
type Outbox struct {
	ports   Ports
	relay   relay
	looks   looks
	runner  *groups.Runner[txn.Group]
	timing  txn.Timing
	metrics *txn.Metrics
	log     *slog.Logger
}

// New returns an Outbox. Rows are only claimed while Run is running.
func New(ports Ports, timing txn.Timing, metrics *txn.Metrics, log *slog.Logger) *Outbox {
	o := &Outbox{ports: ports, timing: timing, metrics: metrics, log: log}
	o.runner = groups.NewRunner(ports.Availability.IsOpen, o.step)
	return o
}

// Wake tells the Outbox that the database has rows of the group to claim.
func (o *Outbox) Wake(name txn.Group) {
	o.looks.add(name)
	o.runner.Wake(name)
}

// Takes reports whether Relay is likely to accept a row of the group now.
func (o *Outbox) Takes(name txn.Group) bool {
	return o.ports.Availability.IsOpen(name) && o.relay.hasRoom()
}

// Relay queues a tracked row that this process has just committed, to be sent from memory. If it returns false, it has done
// nothing.
func (o *Outbox) Relay(c txn.Claim) bool {
	name := txn.Group{Broker: c.Message.Queue.Broker, Topic: c.Message.Topic}
	if !o.ports.Availability.IsOpen(name) || !o.relay.add(name, c) {
		return false
	}
	o.runner.Wake(name)
	return true
}

// Run delivers waiting rows until ctx is done. It then finishes messages under way, and gives back rows that wait in
// memory.
func (o *Outbox) Run(ctx context.Context) {
	var sweeper sync.WaitGroup
	sweeper.Go(func() { o.sweep(ctx) })
	o.runner.Run(ctx)
	sweeper.Wait()
	o.ports.Claimed.GiveBack(context.WithoutCancel(ctx), o.relay.close(), nil)
}

// sweep gives back rows that wait in memory if their broker does not accept their topic now, or if the WriteBefore of their lease
// has passed.
func (o *Outbox) sweep(ctx context.Context) {
	for pause.For(ctx, sweepEvery) {
		for part := range slices.Chunk(o.relay.sweep(o.ports.Availability.IsOpen), claimLimit) {
			o.ports.Claimed.GiveBack(ctx, part, nil)
		}
	}
}

// Idle reports whether no delivery is running.
func (o *Outbox) Idle() bool { return o.runner.Idle() }

// step delivers the rows of a group that have waited longest, and reports whether there may be more.
func (o *Outbox) step(ctx context.Context, name txn.Group) (more bool) {
	if !o.ports.Availability.IsOpen(name) {
		return false
	}
	if claims := o.relay.take(name, claimLimit); len(claims) > 0 {
		o.Send(context.WithoutCancel(ctx), claims)
		for _, c := range claims { // only affects undelivered rows, because the others are no longer tracked
			o.ports.Rows.HandOver(c.CreatedAt)
		}
		return true
	}
	if !o.looks.take(name) {
		return false
	}
	claims, err := o.ports.Claims.ClaimOutbox(ctx, name.Broker, name.Topic, claimLimit)
	if err != nil {
		o.log.DebugContext(ctx, "claiming outbox rows", "error", err)
		return false
	}
	o.Send(context.WithoutCancel(ctx), claims)
	if len(claims) > 0 {
		o.looks.add(name)
	}
	return len(claims) > 0
}

// looks has the groups that may have waiting rows in the database. It is safe for concurrent use. The zero value is ready.
type looks struct {
	mu     sync.Mutex
	groups map[txn.Group]struct{}
}

func (l *looks) add(name txn.Group) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.groups == nil {
		l.groups = make(map[txn.Group]struct{})
	}
	l.groups[name] = struct{}{}
}

func (l *looks) take(name txn.Group) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, ok := l.groups[name]
	delete(l.groups, name)
	return ok
}

// Send makes the messages of claimed rows without half messages visible, each once. It returns the ids of the ones that are
// known to be visible. Messages of one queue keep their order.
func (o *Outbox) Send(ctx context.Context, claims []txn.Claim) map[string]bool {
	order := o.byLane(o.ports.Claimed.RerouteRetired(ctx, claims, path))
	var g errgroup.Group
	g.SetLimit(parallel)
	for _, s := range order {
		g.Go(func() error { s.run(ctx); return nil })
	}
	_ = g.Wait()
	all := make(map[string]bool, len(claims))
	sent := make([]*txn.Claim, 0, len(claims))
	for _, s := range order {
		for _, id := range s.delivered {
			all[id] = true
		}
		sent = append(sent, s.sent...)
	}
	o.mark(ctx, sent)
	return all
}

// byLane splits claims into lanes. It counts them first, because claims are large and a growing slice would copy them often.
func (o *Outbox) byLane(claims []txn.Claim) (order []*sending) {
	sizes := make(map[lane]int)
	for i := range claims {
		sizes[o.laneOf(&claims[i].Message)]++
	}
	lanes := make(map[lane]*sending, len(sizes))
	for i := range claims {
		at := o.laneOf(&claims[i].Message)
		s := lanes[at]
		if s == nil {
			s = &sending{outbox: o, claims: make([]txn.Claim, 0, sizes[at]), stopped: make(map[string]bool)}
			lanes[at] = s
			order = append(order, s)
		}
		s.claims = append(s.claims, claims[i])
	}
	return order
}

// lane identifies messages that are sent one after the other; it is unrelated to a selector's lane. A queue has one lane, or
// several by shard key if the broker accepts no batches.
type lane struct {
	queue txn.Queue
	part  uint32
}

// singleLanes is the number of lanes per queue if Ports.Singly is set.
const singleLanes = 8

func (o *Outbox) laneOf(m *txn.Message) lane {
	at := lane{queue: m.Queue}
	if o.ports.Singly {
		h := fnv.New32a()
		_, _ = h.Write([]byte(m.ShardKey))
		at.part = h.Sum32() % singleLanes
	}
	return at
}

// mark writes the delivered marks before the next claim. When many rows wait, leases could otherwise end before their marks are
// written.
func (o *Outbox) mark(ctx context.Context, sent []*txn.Claim) {
	var ids []string
	now := time.Now()
	for _, c := range sent {
		if c.Tracked {
			o.ports.Rows.MarkDelivered(c.Message.TxID, now, false)
		} else {
			ids = append(ids, c.Message.TxID)
		}
	}
	if len(ids) == 0 {
		return
	}
	if err := o.ports.Rows.MarkAll(ctx, ids, now); err != nil {
		o.log.DebugContext(ctx, "marking messages delivered; it is tried again", "error", err)
		for _, c := range sent {
			if !c.Tracked {
				o.ports.Rows.MarkDelivered(c.Message.TxID, now, c.Ordered)
			}
		}
	}
}
