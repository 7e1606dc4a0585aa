package producer

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/claimed"
	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/pause"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/txn"
)

// maxLate limits the deliveries in the background. Further messages wait for a later check-back.
const maxLate = 4096

// deliveries finishes committed transactions whose message is not known to be visible, because the broker's reply was lost or the
// sender died. Every commit of a half message makes another copy, so a delivery first waits until the broker can no longer
// execute earlier requests. It uses the service's packages evidence and claimed, with rows and leases in memory.
type deliveries struct {
	mq       *rocketmq.Client
	evidence *evidence.Evidence
	prober   *evidence.Prober
	metrics  *txn.Metrics
	timing   txn.Timing
	log      *slog.Logger
	choose   func(ctx context.Context, m txn.Message) (txn.Route, error) // another queue, when a message's own was removed

	ctx    context.Context // ends with close
	cancel context.CancelFunc
	loops  sync.WaitGroup

	mu   sync.Mutex
	open map[string]*delivery // by the id of the half message
	idle chan struct{}        // closed when the last delivery ends; nil unless close is waiting
}

func newDeliveries(mq *rocketmq.Client, timing txn.Timing, log *slog.Logger) *deliveries {
	ds := &deliveries{mq: mq, evidence: evidence.New(timing), metrics: txn.NewMetrics(nothing{}), timing: timing, log: log, open: make(map[string]*delivery)}
	ds.prober = evidence.NewProber(ds.evidence, mq, mq, ds.rollBack, log)
	ds.ctx, ds.cancel = context.WithCancel(context.Background())
	ds.loops.Go(func() { ds.whileOpen(ds.prober.Probe) })
	ds.loops.Go(func() { ds.whileOpen(ds.prober.FollowIndexes) })
	return ds
}

// whileOpen gathers evidence while a delivery is open.
func (ds *deliveries) whileOpen(gather func(context.Context)) {
	for pause.For(ds.ctx, ds.timing.ProbeEvery) {
		ds.mu.Lock()
		needed := len(ds.open) > 0
		ds.mu.Unlock()
		if needed {
			gather(ds.ctx)
		}
	}
}

func (ds *deliveries) rollBack(ctx context.Context, half txn.Half) {
	if err := ds.mq.End(ctx, half, txn.DecisionRollback, time.Time{}); err != nil {
		ds.log.InfoContext(ctx, "rollback not confirmed; the broker asks again", "message_id", half.UniqKey, "error", err)
	}
}

// add takes over a message of this producer. After the time free, a living broker has executed or dropped all earlier requests about it.
func (ds *deliveries) add(m txn.Message, half txn.Half, began, free time.Time) {
	ds.start(&delivery{all: ds, claim: txn.Claim{Message: m, Half: half, First: half.CommitLogOffset, CreatedAt: began, FreeSince: free}})
}

// graceOfOthers is how long after its COMMIT another program may still commit the half message.
const graceOfOthers = time.Second

// addAsked takes over a message that a broker has asked about. Others of the group may be about to make it visible.
func (ds *deliveries) addAsked(m txn.Message, half txn.Half) {
	ds.start(&delivery{all: ds, asked: true, claim: txn.Claim{
		Message: m, Half: half, First: txn.NoHalf, CreatedAt: half.StoredAt, FreeSince: time.Now().Add(ds.timing.Quiet() + graceOfOthers),
	}})
}

func (ds *deliveries) start(d *delivery) {
	id := d.claim.Half.UniqKey
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ds.ctx.Err() != nil || len(ds.open) >= maxLate || ds.open[id] != nil {
		return
	}
	ds.open[id] = d
	ds.loops.Go(func() {
		d.run(ds.ctx)
		ds.mu.Lock()
		defer ds.mu.Unlock()
		delete(ds.open, id)
		if len(ds.open) == 0 && ds.idle != nil {
			close(ds.idle)
			ds.idle = nil
		}
	})
}

// renew passes the half message of a check-back to its running delivery. It returns false if there is none.
func (ds *deliveries) renew(half txn.Half) bool {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d := ds.open[half.UniqKey]
	if d != nil {
		d.copied = &half
	}
	return d != nil
}

// close waits for all deliveries until ctx ends.
func (ds *deliveries) close(ctx context.Context) (err error) {
	ds.mu.Lock()
	idle := make(chan struct{})
	if ds.idle = idle; len(ds.open) == 0 {
		close(idle)
		ds.idle = nil
	}
	ds.mu.Unlock()
	select {
	case <-idle:
	case <-ctx.Done():
		ds.mu.Lock()
		err = fmt.Errorf("%d committed messages are left to check-backs: %w", len(ds.open), ctx.Err())
		ds.mu.Unlock()
	}
	ds.mu.Lock()
	ds.cancel() // no delivery begins any more
	ds.mu.Unlock()
	ds.loops.Wait()
	return err
}

// delivery is the state of one message. It replaces the row and the lease that the service has in its database.
type delivery struct {
	all    *deliveries
	claim  txn.Claim
	asked  bool      // the half message is from a check-back, so it is rolled back if a copy is visible already
	copied *txn.Half // the half message of a newer check-back; guarded by deliveries.mu

	wait  time.Duration // until the next try
	moved bool          // the message goes to another queue, without a half message
	sent  bool          // the moved message may already be stored
}

// run tries until the message is visible, or ctx ends.
func (d *delivery) run(ctx context.Context) {
	ports := claimed.Ports{
		Rows: d, History: d, Broker: d.all.mq, Index: d.all.mq, Queues: d, Evidence: d.all.evidence, Wake: func(txn.Waiting) {},
	}
	deliverer, _ := claimed.New(ports, d.all.timing, d.all.metrics, d.all.log)
	for ctx.Err() == nil {
		d.claim.Attempts++
		d.claim.Lease.Epoch++
		d.claim.Lease.WriteBefore = time.Now().Add(d.all.timing.WriteWithin)
		d.takeCopy()
		d.wait = -1
		if d.deliver(ctx, deliverer) {
			return
		}
		if d.wait < 0 { // the request may still be executed
			d.wait = d.all.timing.Lease()
			d.claim.FreeSince = time.Now().Add(d.wait)
		}
		pause.For(ctx, d.wait)
	}
}

// takeCopy switches to the half message of the latest check-back.
func (d *delivery) takeCopy() {
	d.all.mu.Lock()
	defer d.all.mu.Unlock()
	if d.copied != nil && !d.moved {
		d.claim.Half, d.asked = *d.copied, true
	}
	d.copied = nil
}

func (d *delivery) deliver(ctx context.Context, deliverer *claimed.Deliverer) (visible bool) {
	const path = "checkback"
	if d.asked || d.moved && d.sent {
		visible, known := deliverer.Look(ctx, d.claim, path)
		if visible && !d.moved {
			deliverer.Rollback(ctx, d.claim.Half)
		}
		if visible || !known {
			return visible
		}
	}
	if !d.moved {
		return deliverer.Deliver(ctx, d.claim, path)
	}
	ctx, cancel := context.WithTimeout(ctx, d.all.timing.CallWithin)
	defer cancel()
	err := d.all.mq.Send(ctx, d.claim.Message, d.claim.Lease.WriteBefore)
	if d.sent = d.sent || txn.IsMaybeSent(err); err != nil && !txn.IsMaybeSent(err) {
		d.wait = d.all.timing.FirstBackoff
	}
	return err == nil
}

// Defer implements claimed.Rows.
func (d *delivery) Defer(_ context.Context, _ txn.Lease, wait time.Duration, _ string) error {
	d.wait = wait
	return nil
}

// GiveBack implements claimed.Rows.
func (d *delivery) GiveBack(_ context.Context, _ []txn.Lease, wait time.Duration, _ string) error {
	d.wait = wait
	return nil
}

// Reroute implements claimed.Rows.
func (d *delivery) Reroute(_ context.Context, _ txn.Lease, route txn.Route, uniqKey, _ string) (bool, error) {
	d.claim.Message.Queue, d.claim.Message.UniqKey = route.Queue, uniqKey
	d.claim.Half = txn.Half{UniqKey: uniqKey, Broker: route.Queue.Broker, CommitLogOffset: txn.NoHalf, QueueOffset: txn.NoHalf}
	d.claim.Outbox, d.claim.First, d.moved, d.wait = true, txn.NoHalf, true, 0
	return true, nil
}

// MarkDelivered implements claimed.Rows: run knows it from the deliverer.
func (*delivery) MarkDelivered(string, time.Time, bool) {}

// Note implements claimed.History.
func (*delivery) Note(string, txn.Event) {}

// Removed implements claimed.Queues.
func (d *delivery) Removed(ctx context.Context, topic string, q txn.Queue) (bool, error) {
	if d.all.mq.Readable(topic, q) {
		return false, nil
	}
	return d.all.mq.Removed(ctx, topic, q)
}

// Choose implements claimed.Queues.
func (d *delivery) Choose(ctx context.Context, m txn.Message) (txn.Route, error) {
	return d.all.choose(ctx, m)
}

// NewUniqKey implements claimed.Queues.
func (d *delivery) NewUniqKey() string { return d.all.mq.NewUniqKey() }

// nothing implements txn.Instruments, and discards all metrics.
type nothing struct{}

func (nothing) Counter(string, string) txn.Counter                            { return nothing{} }
func (nothing) Gauge(string, string) txn.Gauge                                { return nothing{} }
func (nothing) Counters(string, string, ...string) txn.Counters               { return noCounters{} }
func (nothing) Histograms(string, string, []float64, ...string) txn.Observers { return noObservers{} }
func (nothing) Inc()                                                          {}
func (nothing) Dec()                                                          {}
func (nothing) Add(float64)                                                   {}
func (nothing) Set(float64)                                                   {}
func (nothing) Observe(float64)                                               {}

type (
	noCounters  struct{}
	noObservers struct{}
)

func (noCounters) WithLabelValues(...string) txn.Counter   { return nothing{} }
func (noObservers) WithLabelValues(...string) txn.Observer { return nothing{} }
