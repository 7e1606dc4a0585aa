package broker

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file has consumer groups, and implements repair.Consumers.

// The model's consumer groups.
const (
	Running = "running" // stays up, and keeps its position in memory
	Stopped = "stopped" // goes down with its broker, and returns at the end
	Proxied = "proxied" // is like Running, but its pull hangs after a crash, and the broker never sees it online
	Late    = "late"    // is like Running, but cannot reach a restarted broker until the hold is over
)

// Groups lists the model's consumer groups.
var Groups = []string{Running, Stopped, Proxied, Late}

const (
	pullInterval   = 200 * time.Millisecond
	pullRetry      = 3 * time.Second  // after a failed pull
	pullTimeout    = 30 * time.Second // of a pull that hangs
	reportInterval = 5 * time.Second  // of a consumer's offset while its pull hangs
	lateTime       = 55 * time.Second // from the last sight of a crashed broker
	saveInterval   = 2 * time.Second  // of the broker's offsets
)

// reader is a consumer group in one queue. The cluster's mutex guards it.
type reader struct {
	group string
	queue txn.Queue

	position int64 // in the consumer's memory
	offset   int64 // in the broker's memory
	saved    int64 // on the broker's disk
	savedAt  time.Time

	crashedAt  time.Time
	reportedAt time.Time
	sawDownAt  time.Time

	reset   bool // the next pull sets the position to the offset
	pulled  bool // in this incarnation of the broker
	online  bool
	stopped bool
}

// StartGroups lets the groups read all queues until the world ends.
func (c *Cluster) StartGroups() {
	queues, _ := c.Queues()

	c.mu.Lock()
	defer c.mu.Unlock()

	for _, q := range queues {
		for _, group := range Groups {
			r := &reader{group: group, queue: q}
			b := c.brokers[q.Broker]
			b.readers = append(b.readers, r)
			go c.consume(b, r)
		}
	}
}

func (c *Cluster) consume(b *broker, r *reader) {
	time.Sleep(c.w.Roll(r.group, "start", r.queue.String()).Within(pullInterval))

	for !c.w.Ended() {
		time.Sleep(c.step(b, r))
	}
}

// step pulls and saves if it is time to, and returns the pause before the next step.
func (c *Cluster) step(b *broker, r *reader) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()

	if b.down {
		r.sawDownAt = time.Now()
		return pullRetry
	}

	switch {
	case r.stopped, r.group == Late && time.Since(r.sawDownAt) < lateTime:
	case r.group == Proxied && time.Since(r.crashedAt) < pullTimeout:
		r.report()
	default:
		c.pull(b, r)
	}

	if time.Since(r.savedAt) >= saveInterval {
		r.saved = r.offset
		r.savedAt = time.Now()
	}

	return pullInterval
}

// pull consumes the rest of the queue. Like a real broker, it moves a consumer
// that is beyond the end to the end.
func (c *Cluster) pull(b *broker, r *reader) {
	if r.reset {
		r.position = r.offset
	}

	queue := b.queue(r.queue)
	for _, m := range queue[min(int(r.position), len(queue)):] {
		if m.TxID != "" {
			c.observer.Consumed(r.group, *m)
		}
	}

	r.position = int64(len(queue))
	r.offset = r.position
	r.reset = false
	r.pulled = true
	r.online = r.group != Proxied
}

// report sends the position to the broker, which ignores it until the group has
// taken its reset.
func (r *reader) report() {
	if time.Since(r.reportedAt) < reportInterval {
		return
	}

	r.reportedAt = time.Now()
	if !r.reset {
		r.offset = r.position
	}
}

// crashReaders keeps the late group from being further than the stopped one. The
// service has to see a loss to move a group, and the late group shows it nothing.
func (b *broker) crashReaders() {
	stoppedAt := make(map[txn.Queue]int64)
	for _, r := range b.readers {
		r.crash()
		if r.group == Stopped {
			stoppedAt[r.queue] = r.position
		}
	}

	for _, r := range b.readers {
		if r.group == Late {
			r.position = min(r.position, stoppedAt[r.queue])
		}
	}
}

// crash drops what the broker has only in memory.
func (r *reader) crash() {
	if r.group == Stopped && !r.stopped { // it has stopped in time to have its offset saved
		r.stopped = true
		r.saved = r.offset
	}

	if time.Since(r.crashedAt) >= pullTimeout {
		r.crashedAt = time.Now()
	}

	r.sawDownAt = time.Now()
	r.offset = r.saved
	r.reset = false
	r.pulled = false
	r.online = false
}

// FinishGroups starts the stopped group again, and lets all groups read to the end.
func (c *Cluster) FinishGroups() {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, name := range c.config.Brokers {
		b := c.brokers[name]
		for _, m := range b.copies {
			m.queuedAt = m.storedAt
		}

		for _, r := range b.readers {
			r.reset = r.reset || r.stopped
			c.pull(b, r)
		}
	}
}

// GroupOffsets implements repair.Consumers.
func (c *Client) GroupOffsets(ctx context.Context, _ string, q txn.Queue) ([]txn.GroupOffset, error) {
	return ask(ctx, c, q.Broker, "groups in "+q.String(), func(b *broker) (groups []txn.GroupOffset) {
		for _, r := range b.readers {
			if r.queue != q {
				continue
			}

			group := txn.GroupOffset{Group: r.group, Offset: new(r.offset)}
			if r.online {
				group.Consumers = []string{"consumer"}
			}
			groups = append(groups, group)
		}
		return groups
	})
}

// TopicGroups implements repair.Consumers.
func (c *Client) TopicGroups(ctx context.Context, _, name string) (txn.TopicGroups, error) {
	return ask(ctx, c, name, "groups of the topic", func(b *broker) (groups txn.TopicGroups) {
		for _, r := range b.readers {
			groups.Exist = true
			groups.MayBeAhead = groups.MayBeAhead || r.offset > int64(len(b.queue(r.queue)))
		}
		return groups
	})
}

// HasHiddenConsumer implements repair.Consumers.
func (c *Client) HasHiddenConsumer(ctx context.Context, t *txn.Truncation, group string) (bool, error) {
	return ask(ctx, c, t.Queue.Broker, "subscription of "+group, func(b *broker) bool {
		return slices.ContainsFunc(b.readers, func(r *reader) bool { return r.group == group && r.pulled && !r.online })
	})
}

// Rewind implements repair.Consumers.
func (c *Client) Rewind(ctx context.Context, t *txn.Truncation, group string, offset int64) (string, error) {
	q := t.Queue

	return ask(ctx, c, q.Broker, "rewind in "+q.String(), func(b *broker) string {
		for _, r := range b.readers {
			if r.queue == q && r.group == group {
				c.w.Trace(b.name, "resets group %s in %s from %d to %d", group, q, r.offset, offset)
				r.offset = offset
				r.reset = true
			}
		}
		return ""
	})
}

// StoreOffset implements repair.Consumers. Like a report, it changes nothing while
// a reset waits.
func (c *Client) StoreOffset(ctx context.Context, t *txn.Truncation, group string, offset int64) (string, error) {
	q := t.Queue

	resetWaits, err := ask(ctx, c, q.Broker, "store offset in "+q.String(), func(b *broker) bool {
		r := b.readers[slices.IndexFunc(b.readers, func(r *reader) bool { return r.queue == q && r.group == group })]
		if !r.reset {
			c.w.Trace(b.name, "lowers group %s in %s from %d to %d", group, q, r.offset, offset)
			r.offset = offset
		}
		return r.reset
	})
	if err == nil && resetWaits {
		return "", txn.ErrResetWaits
	}

	return "", err
}

// RewindCommand implements repair.Consumers. The model has no operator.
func (*Client) RewindCommand(context.Context, *txn.Truncation, string, int64) string { return "" }
