package producer

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/txsvc/txsvc/internal/delivery/evidence"
	"github.com/txsvc/txsvc/internal/rocketmq"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// maxDeliveries limits the deliveries in the background. Further messages wait for a
// later check-back.
const maxDeliveries = 4096

// maxTriesPerBroker limits the deliveries that call one broker at the same time.
// More calls would queue in a busy broker until their claims have expired, and
// their retries would keep the broker busy.
const maxTriesPerBroker = 8

// deliveries runs a delivery for each committed transaction whose message is
// not known to be visible, because the broker's reply was lost or the sender
// died. It gathers evidence for them, as the service does.
type deliveries struct {
	mq       *rocketmq.Client
	evidence *evidence.Evidence
	prober   *evidence.Prober
	owner    string // names this producer in its claims
	timing   txn.Timing
	log      *slog.Logger
	// chooseQueue picks another queue for a message whose queue was removed.
	chooseQueue func(ctx context.Context, m txn.Message) (txn.Route, error)

	ctx    context.Context // ends with close
	cancel context.CancelFunc
	loops  sync.WaitGroup

	mu    sync.Mutex
	open  map[string]*delivery           // by the id of the half message
	slots map[string]*semaphore.Weighted // by broker
	idle  chan struct{}                  // closed when the last delivery ends; nil unless close is waiting
}

func newDeliveries(mq *rocketmq.Client, timing txn.Timing, log *slog.Logger) *deliveries {
	ds := &deliveries{
		mq:       mq,
		evidence: evidence.New(timing),
		owner:    mq.NewUniqKey(),
		timing:   timing,
		log:      log,
		open:     make(map[string]*delivery),
		slots:    make(map[string]*semaphore.Weighted),
	}
	ds.prober = evidence.NewProber(ds.evidence, mq.Health(), mq, mq, ds.rollBack, log)

	ds.ctx, ds.cancel = context.WithCancel(context.Background())
	ds.loops.Go(func() { ds.whileOpen(ds.prober.Probe) })
	ds.loops.Go(func() { ds.whileOpen(ds.prober.FollowIndexes) })

	return ds
}

// whileOpen gathers evidence while a delivery is open.
func (ds *deliveries) whileOpen(gather func(context.Context)) {
	pause.Later(ds.ctx, ds.timing.ProbeInterval, func(ctx context.Context) {
		ds.mu.Lock()
		needed := len(ds.open) > 0
		ds.mu.Unlock()

		if needed {
			gather(ctx)
		}
	})
}

func (ds *deliveries) rollBack(ctx context.Context, half txn.Half) {
	if err := ds.mq.End(ctx, half, txn.DecisionRollback, time.Time{}); err != nil {
		ds.log.InfoContext(ctx, "failed to roll back half message; the broker asks again",
			"message_id", half.UniqKey, "error", err)
	}
}

// start runs a delivery in the background. It returns false if there are too
// many, or the producer is closed.
func (ds *deliveries) start(d *delivery) bool {
	id := d.message.UniqKey

	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ds.open[id] != nil {
		return true
	}
	if ds.ctx.Err() != nil || len(ds.open) >= maxDeliveries {
		return false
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

	return true
}

// slotsAt returns the semaphore that limits the tries at a broker.
func (ds *deliveries) slotsAt(broker string) *semaphore.Weighted {
	ds.mu.Lock()
	defer ds.mu.Unlock()

	if ds.slots[broker] == nil {
		ds.slots[broker] = semaphore.NewWeighted(maxTriesPerBroker)
	}
	return ds.slots[broker]
}

// renew passes the half message of a check-back to its running delivery. It
// returns false if there is none. A message that was passed on has the same id,
// and waits for a later check-back.
func (ds *deliveries) renew(m txn.Message, half txn.Half) bool {
	ds.mu.Lock()
	defer ds.mu.Unlock()

	d := ds.open[half.UniqKey]
	if d == nil {
		return false
	}

	if m.Topic == d.message.Topic && m.Queue == d.message.Queue {
		d.newerHalf = &half
	}
	return true
}

// close waits for all deliveries until ctx ends.
func (ds *deliveries) close(ctx context.Context) (err error) {
	idle := make(chan struct{})
	ds.mu.Lock()
	if len(ds.open) == 0 {
		close(idle)
	} else {
		ds.idle = idle
	}
	ds.mu.Unlock()

	select {
	case <-idle:
	case <-ctx.Done():
		err = ds.reportLeft(ctx)
	}

	ds.mu.Lock()
	ds.cancel() // under the lock, so that no delivery starts afterwards
	ds.mu.Unlock()

	ds.loops.Wait()
	ds.prober.Wait()
	return err
}

// reportLeft logs each open delivery, because only the program's owner can send a
// message again whose half message is lost. It returns nil if none is open.
func (ds *deliveries) reportLeft(ctx context.Context) error {
	ds.mu.Lock()
	defer ds.mu.Unlock()

	if len(ds.open) == 0 {
		return nil
	}
	for id, d := range ds.open {
		ds.log.WarnContext(ctx, "closing before a committed message is known to be visible; it is left to a check-back",
			"message_id", id, "topic", d.message.Topic, "queue", d.message.Queue.String())
	}

	return fmt.Errorf("%d committed messages are left to check-backs: %w", len(ds.open), ctx.Err())
}

// targetQueue returns the queue of a message that waits: its own, or another one if
// its own was removed.
func (ds *deliveries) targetQueue(ctx context.Context, m txn.Message) (txn.Queue, error) {
	removed, err := ds.mq.Removed(ctx, m.Topic, m.Queue)
	// The name servers are unreachable, but their last answer had the queue.
	if err != nil && ds.mq.Readable(m.Topic, m.Queue) {
		return m.Queue, nil
	}
	if err != nil || !removed {
		return m.Queue, err
	}

	route, err := ds.chooseQueue(ctx, m)
	return route.Queue, err
}
