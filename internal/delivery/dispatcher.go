package delivery

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/courier"
	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/internal/util/quota"
	"github.com/txsvc/txsvc/internal/util/stepsize"
)

// blockedPause is the pause after repeated claims of keys that found no row.
// Each new request of a blocked key would otherwise cause another claim.
const blockedPause = 20 * time.Millisecond

// dispatcher is the worker for all pending rows. Each step claims rows of one
// group, hands them to the courier, and writes their delivered marks. Groups
// differ only in the query that claims their rows; see txn.Group.
type dispatcher struct {
	store        Store
	broker       Broker
	evidence     Evidence
	courier      *courier.Courier
	availability *courier.Availability
	scheduler    *worker.Scheduler
	backlogs     *worker.Backlogs
	memory       *quota.Pool
	timing       txn.Timing
	log          *slog.Logger

	buffer buffer

	mu     sync.Mutex
	groups map[txn.Group]*groupWork
}

// groupWork is what the dispatcher knows of the rows of one txn.Group.
type groupWork struct {
	txn.Group

	mayHaveRows atomic.Bool // the database may have unordered rows to claim
	keys        keyQueue    // only in a group of ordered rows
	awaited     sync.Map    // the lagging brokers that still work on an earlier claim

	// Only the group's steps use these fields.
	size     stepsize.Size // of the next claim
	wasEmpty bool          // the last claim has found no row
	wasFull  bool          // the last step has left rows behind, so the group has a backlog
	sending  []txn.Claim   // the buffered rows that are being sent; nil while the group is idle
}

// limit returns the number of rows in the next claim.
func (g *groupWork) limit() int { return g.size.Next(worker.ClaimLimit) }

func (g *groupWork) isOrdered() bool { return g.Topic != "" && g.Broker == "" }

// requestSearch makes the group's next step look for rows in the database.
func (g *groupWork) requestSearch() {
	if g.isOrdered() {
		g.keys.requestScan()
	} else {
		g.mayHaveRows.Store(true)
	}
}

func (g *groupWork) awaits(broker string) bool {
	_, isAwaited := g.awaited.Load(broker)
	return isAwaited
}

func (d *dispatcher) group(name txn.Group) *groupWork {
	d.mu.Lock()
	defer d.mu.Unlock()

	g := d.groups[name]
	if g == nil {
		g = &groupWork{Group: name}
		d.groups[name] = g
	}

	return g
}

// wake starts the delivery of a row that waits in the database.
func (d *dispatcher) wake(w txn.Waiting) {
	d.backlogs.AddRow()

	if !w.Ordered {
		d.wakeGroup(txn.Group{Broker: w.Broker, Topic: w.Topic})
		return
	}

	g := d.group(txn.Group{Topic: w.Topic})

	var writtenAt time.Time
	if !g.awaits(w.Broker) && d.availability.IsOpen(txn.Group{Broker: w.Broker, Topic: w.Topic}) {
		writtenAt = time.Now()
	}

	g.keys.addBacklog(w.ShardKey, writtenAt)
	d.scheduler.Wake(d, g.Group)
}

// wakeGroup starts the delivery of all rows of the group.
func (d *dispatcher) wakeGroup(name txn.Group) {
	d.group(name).requestSearch()
	d.scheduler.Wake(d, name)
}

// wakeOnly wakes the groups that had pending rows at a time, and records that the
// keys of all other groups had no backlog then.
func (d *dispatcher) wakeOnly(pending []txn.Group, at time.Time) {
	isPending := make(map[txn.Group]bool, len(pending))
	for _, name := range pending {
		isPending[name] = true
		d.group(name).requestSearch()
		d.scheduler.WakeAndWait(d, name)
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	for name, g := range d.groups {
		if g.isOrdered() && !isPending[name] {
			g.keys.dropBacklogs(at)
		}
	}
}

// hasBacklog reports whether a new message at w would wait for earlier ones of
// its key, as far as this process knows.
func (d *dispatcher) hasBacklog(w txn.Waiting) bool {
	return w.Ordered && d.group(txn.Group{Topic: w.Topic}).keys.hasBacklog(w.ShardKey)
}

// add buffers a row that this process has just committed. If it returns false,
// it has done nothing.
func (d *dispatcher) add(c txn.Claim) bool {
	name := courier.GroupOf(&c.Message)
	if !d.availability.IsOpen(name) || !d.buffer.add(name, c) {
		return false
	}

	d.scheduler.Wake(d, name)
	return true
}

// sweep gives back the buffered rows that cannot be sent soon, and wakes the
// groups of the others.
func (d *dispatcher) sweep(ctx context.Context) {
	swept, left := d.buffer.sweep(d.availability.IsOpen)
	for _, name := range left {
		d.scheduler.Wake(d, name)
	}

	for part := range slices.Chunk(swept, worker.ClaimLimit) {
		d.courier.GiveBack(ctx, part, 0, nil)
	}
}

// Step delivers some rows of the group, and reports whether there may be more.
func (d *dispatcher) Step(ctx context.Context, name txn.Group) (more bool) {
	g := d.group(name)
	defer func() { g.wasFull = g.wasFull && more }() // a poll waits for the first claim of a new job

	brokers := slices.DeleteFunc(d.openBrokers(g), g.awaits)
	if len(brokers) == 0 {
		return false
	}

	if g.isOrdered() {
		return d.stepOrdered(ctx, g, brokers)
	}

	// Each step serves both the database and the buffer, so neither starves.
	claimed := g.mayHaveRows.Swap(false) && d.sendUnordered(ctx, g, brokers)
	buffered := d.sendBuffered(ctx, g)
	if claimed {
		g.mayHaveRows.Store(true)
		return true
	}

	gather(ctx, buffered)

	return buffered > 0
}

// openBrokers returns the brokers whose rows in the group can be delivered now.
func (d *dispatcher) openBrokers(g *groupWork) []string {
	switch {
	case g.isOrdered():
		return d.availability.Brokers(g.Topic)
	case g.Topic == "": // all these rows are in doubt, so they need evidence
		claimable := slices.DeleteFunc(d.evidence.Claimable(d.broker.Brokers()), func(broker string) bool {
			return !d.courier.Health().State(broker).Answers() || d.courier.Holds().HoldsBroker(broker)
		})
		return d.availability.WithGone(claimable)
	case d.availability.IsOpen(g.Group):
		return []string{g.Broker}
	default:
		return nil
	}
}

// gather pauses after a step that has caught up, so that the next messages share
// their requests.
func gather(ctx context.Context, sent int) {
	if sent > 1 && sent < courier.MaxBatchCount {
		pause.For(ctx, worker.GatherPause(sent))
	}
}

// sendBuffered sends rows from memory, and returns their number.
func (d *dispatcher) sendBuffered(ctx context.Context, g *groupWork) int {
	g.sending = d.buffer.take(g.sending[:0], g.Group, worker.ClaimLimit)
	if len(g.sending) == 0 {
		g.sending = nil
		return 0
	}
	defer clear(g.sending) // the bodies no longer count towards the buffer's limit

	d.courier.SendRows(context.WithoutCancel(ctx), g.sending)
	for i := range g.sending {
		d.store.EndAttempt(g.sending[i].CreatedAt, true)
	}

	return len(g.sending)
}

// sendBufferedMeanwhile keeps sending rows from memory during a step of a backlog,
// until stop is called. That step can wait so long that they would join the backlog.
func (d *dispatcher) sendBufferedMeanwhile(ctx context.Context, g *groupWork) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)

	var sending sync.WaitGroup
	sending.Go(func() {
		for pause.For(ctx, worker.GatherPause(worker.ClaimLimit)) && d.availability.IsOpen(g.Group) {
			d.sendBuffered(ctx, g)
		}
	})

	return func() {
		cancel()
		sending.Wait()
	}
}

// sendUnordered delivers the rows that have been due longest, and reports whether
// there may be more.
func (d *dispatcher) sendUnordered(ctx context.Context, g *groupWork, brokers []string) (more bool) {
	if g.wasFull && g.Topic != "" {
		defer d.sendBufferedMeanwhile(ctx, g)()
	}

	limit := g.limit()
	claims, _, ok := d.dispatch(ctx, g, func(ctx context.Context) ([]txn.Claim, error) {
		if g.Topic == "" {
			return d.store.ClaimDue(ctx, brokers, limit)
		}
		return d.store.ClaimOutbox(ctx, g.Broker, g.Topic, limit)
	})
	g.wasFull = ok && (len(claims) >= limit || worker.BodyBytes(claims) >= txn.ClaimBytes)

	return ok && len(claims) > 0
}

// stepOrdered delivers rows of the keys that are next in the queue.
func (d *dispatcher) stepOrdered(ctx context.Context, g *groupWork, brokers []string) (more bool) {
	if err := d.scanKeys(ctx, g, brokers); err != nil {
		d.warn(ctx, g, err)
		return false
	}

	asked := g.keys.take(g.limit())
	if len(asked.keys) == 0 {
		return g.keys.hasWork()
	}

	claims, visible, ok := d.dispatch(ctx, g, func(ctx context.Context) ([]txn.Claim, error) {
		return d.store.ClaimKeys(ctx, g.Topic, asked.keys, brokers, asked.perKey)
	})
	if !ok {
		return false
	}

	caughtUp := g.keys.requeue(asked, claims, visible)
	g.wasFull = !caughtUp
	if caughtUp {
		d.retryLater(g, asked.blocked(claims))
		gather(ctx, len(claims))
	}
	if caughtUp && len(claims) == 0 && g.wasEmpty {
		pause.For(ctx, blockedPause)
	}
	g.wasEmpty = len(claims) == 0

	return g.keys.hasWork()
}

// retryLater claims the blocked keys again, after pauses that double. Usually another
// replica is sending their heads, and that replica does not know of the new rows.
func (d *dispatcher) retryLater(g *groupWork, blocked map[string]time.Time) {
	if len(blocked) == 0 {
		return
	}

	newest := slices.MaxFunc(slices.Collect(maps.Values(blocked)), time.Time.Compare)
	time.AfterFunc(max(time.Since(newest), blockedPause), func() {
		g.keys.retry(blocked)
		d.scheduler.Wake(d, g.Group)
	})
}

// scanKeys reads the next heads of keys from the database, if the scan is next.
func (d *dispatcher) scanKeys(ctx context.Context, g *groupWork, brokers []string) error {
	after, ok := g.keys.nextScan()
	if !ok {
		return nil
	}

	defer d.scheduler.AcquireQuerySlot(d, g.Group)()
	heads, err := d.store.KeyHeads(ctx, g.Topic, after, brokers, maxKeysPerScan)
	if err != nil {
		return err
	}

	g.keys.addScanned(heads)

	return nil
}

// dispatch claims rows with the query, delivers them, and writes their marks. It
// returns the claims and the ids of the visible messages. ok is false if the
// database has failed; the next poll then starts the group again.
func (d *dispatcher) dispatch(
	ctx context.Context, g *groupWork, query func(context.Context) ([]txn.Claim, error),
) (claims []txn.Claim, visible map[string]bool, ok bool) {
	var permit *worker.Permit
	if g.wasFull {
		var err error
		if permit, err = d.backlogs.Admit(ctx); err != nil {
			return nil, nil, false
		}
	}

	var late []courier.LateDelivery
	memory := d.memory.Share()
	defer func() {
		d.finishLater(ctx, g, late, func() {
			memory.Free()
			permit.End()
		})
	}()

	claims, err := worker.Claim(ctx, memory, func(claiming context.Context) ([]txn.Claim, error) {
		defer d.scheduler.AcquireQuerySlot(d, g.Group)()
		if err := ctx.Err(); err != nil { // a stop does not wait for the claims of all groups
			return nil, err
		}
		return query(claiming)
	})
	permit.EndRead(len(claims), worker.BodyBytes(claims))
	if err != nil {
		d.warn(ctx, g, err)
		return nil, nil, false
	}
	if len(claims) == 0 {
		g.size.Grow(worker.ClaimLimit)
		return nil, nil, true
	}

	ctx = context.WithoutCancel(ctx)
	if g.Broker == "" {
		visible, late = d.courier.DeliverPromptly(ctx, claims)
	} else {
		visible = d.courier.Deliver(ctx, claims)
	}
	d.adjustLimit(ctx, g, claims, len(visible))

	// Without the marks, leases could end, and keys could not move on.
	permit.Store(len(visible), func() { ok = d.courier.FlushMarks(ctx) })

	return claims, visible, ok
}

// finishLater frees the memory of a claim when its late deliveries have ended. The
// group claims no further rows of their brokers meanwhile, and then looks for them.
func (d *dispatcher) finishLater(ctx context.Context, g *groupWork, late []courier.LateDelivery, free func()) {
	if len(late) == 0 {
		free()
		return
	}

	var deliveries sync.WaitGroup
	for _, l := range late {
		g.awaited.Store(l.Broker, true)
		deliveries.Go(func() {
			<-l.Done
			d.courier.FlushMarks(ctx)
			g.awaited.Delete(l.Broker)
			d.wakeGroup(g.Group)
		})
	}

	d.scheduler.Go(func() {
		deliveries.Wait()
		free()
	})
}

func (d *dispatcher) warn(ctx context.Context, g *groupWork, err error) {
	if ctx.Err() == nil {
		d.log.WarnContext(ctx, "failed to claim pending deliveries; retrying", "topic", g.Topic, "error", err)
	}
}

var errClaimTooLate = errors.New("the deadline for sending has passed")

// adjustLimit sizes the next claim, so that its rows can be sent within their
// time to write. Otherwise a busy database or a long search could make the
// dispatcher claim the same rows again and again, and send none.
func (d *dispatcher) adjustLimit(ctx context.Context, g *groupWork, claims []txn.Claim, visible int) {
	timeLeft := time.Until(claims[0].Lease.WriteBefore)

	// Small claims always grow, because a late reply takes as long for
	// one message as for a batch, or for many in parallel.
	fitsOneBatch := claims[0].Outbox && 2*g.limit() <= courier.MaxBatchCount

	switch {
	case visible == 0 && d.courier.Health().Topic(courier.GroupOf(&claims[0].Message)).Refused:
		// Each try writes its rows twice, and a few rows show when the refusal ends.
		g.size.Set(min(g.limit(), courier.MaxParallel))
	case timeLeft < 0 && visible < len(claims):
		if visible > 0 {
			g.size.Set(visible)
		} else {
			g.size.Shrink(len(claims))
		}
		d.log.WarnContext(ctx, "failed to deliver all claimed messages in time; claiming fewer",
			"topic", g.Topic, "claimed", len(claims), "delivered", visible, "error", errClaimTooLate)
	case timeLeft > d.timing.WriteTimeout/2, fitsOneBatch, g.limit() < courier.MaxParallel:
		g.size.Grow(worker.ClaimLimit)
	}
}
