package database

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Publisher is a transaction of another program, which calls txsvc.publish.
type Publisher struct {
	Topic     string
	Calls     []Call
	RollsBack bool
	Async     bool // synchronous_commit is off, so others see the messages while a crash can still undo them
}

// Call is one call of txsvc.publish.
type Call struct {
	ID, ShardKey string
	WorkAfter    time.Duration // how long the transaction works on after the call
}

// deadlockTimeout is how long a publisher waits for the lock of a key. The
// fake does not detect deadlocks in any other way.
const deadlockTimeout = 3 * time.Second

var (
	errUndeclared = errors.New("no process has declared the topic")
	errRolledBack = errors.New("the publisher rolled back")
)

// Publish runs the publisher's transaction. It returns nil if the transaction
// has committed.
func (d *Database) Publish(p Publisher) error {
	d.mu.Lock()
	e := d.era
	declared, known := d.topics[p.Topic]
	d.mu.Unlock()
	if !known {
		return errUndeclared
	}

	var locked []string
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		for _, key := range locked {
			release(e.keyLocks, key)
		}
	}()

	var rows []*Row
	for _, call := range p.Calls {
		if key := p.Topic + " " + call.ShardKey; declared.Ordered && !slices.Contains(locked, key) {
			if err := d.acquire(e, e.keyLocks, key, deadlockTimeout); err != nil {
				return err
			}
			locked = append(locked, key)
		}

		rows = append(rows, d.newPublishedRow(declared, call))
		time.Sleep(call.WorkAfter)
	}

	if p.RollsBack {
		return errRolledBack
	}
	return d.commitPublished(e, rows, p.Async)
}

// newPublishedRow returns a row for txsvc.published. Its sequence number is taken
// before the commit, so rows can appear out of order.
func (d *Database) newPublishedRow(topic txn.DeclaredTopic, call Call) *Row {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.lastSeq++
	uniqKey := fmt.Sprintf("F%031d", d.lastSeq)

	return &Row{
		Transaction: txn.Transaction{
			ID:        call.ID,
			Kind:      txn.PublishKind,
			State:     txn.StateCommitted,
			Delivery:  txn.DeliveryPending,
			ShardKey:  call.ShardKey,
			Topic:     topic.Name,
			MessageID: uniqKey,
			CreatedAt: time.Now(),
			DecidedAt: d.stamp(),
			Ordered:   topic.Ordered,
		},
		Message: txn.Message{
			UniqKey:  uniqKey,
			Topic:    topic.Name,
			ShardKey: call.ShardKey,
			TxID:     call.ID,
			Kind:     txn.PublishKind,
			Body:     []byte("{}"),
		},
		Outbox: true, Seq: d.lastSeq, Epoch: 1,
	}
}

func (d *Database) commitPublished(e *era, rows []*Row, async bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()

	if e.isOver() {
		return errCrashed
	}

	d.changePublished(func() {
		for _, r := range rows {
			d.published[r.Seq] = r
			d.unflushedRows = append(d.unflushedRows, *r)
		}
	})
	if !async {
		d.flush()
	}

	return nil
}
