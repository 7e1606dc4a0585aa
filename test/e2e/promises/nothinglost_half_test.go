//go:build full || long

package promises

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestNothingLostWhenHalfMessageIsGone: the broker no longer has the half
// messages, so the service sends the stored bodies to the same queues.
func TestNothingLostWhenHalfMessageIsGone(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	const count = 10
	e.ShortenLease()
	e2e.DieAfterCommits(e, count)

	// Point the rows at offsets without a message. To the service, this looks
	// like a broker that has lost its store.
	if _, err := e.DB.Exec(context.Background(),
		`UPDATE txsvc.transactions SET commit_log_offset = commit_log_offset + 1000000000000 WHERE NOT outbox`); err != nil {
		t.Fatal(err)
	}

	// A broker without the half messages sends no check-backs. This one still
	// has them, so the replica uses another group.
	s := e.Start("TXSVC_ROCKETMQ_GROUP=" + e.Group + "-unasked").Ready()
	if got := e.CheckOrders(servicetest.RecoverLimit); got != count {
		t.Errorf("%d transactions are committed, want %d", got, count)
	}

	for id, copies := range e.Visible() {
		// A try that misses its time to write is logged too, so a message can
		// have several records.
		s.AwaitLog(fmt.Sprintf(`sending the stored body","id":%q`, id), 1)

		var queueID int32
		var uniqKey, body string
		err := e.DB.QueryRow(context.Background(),
			`SELECT t.queue_id, t.uniq_key, o.customer
				FROM txsvc.transactions t JOIN orders o USING (id) WHERE t.id = $1`, id).
			Scan(&queueID, &uniqKey, &body)
		if err != nil {
			t.Fatal(err)
		}

		m := copies[0]
		sameProperties := m.Properties.Get("SHARDING_KEY") == body && m.Properties.Get("TAGS") == "created"
		if m.QueueID != queueID || m.UniqKey() != uniqKey || !sameProperties {
			t.Errorf("%s: queue %d, properties %v; want queue %d and the properties of the half message",
				id, m.QueueID, m.Properties, queueID)
		}
	}
}

// TestNothingLostWhenHalfMessageIsReplaced: after a broker has lost its store,
// another half message is at the offset in the row. The service must not end
// that one by mistake.
func TestNothingLostWhenHalfMessageIsReplaced(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	const count = 10
	e.ShortenLease()
	e2e.DieAfterCommits(e, count)

	if _, err := e.DB.Exec(context.Background(), `WITH pairs AS (
			SELECT id, commit_log_offset c, queue_offset q,
			lead(id, 1, (SELECT min(id) FROM txsvc.transactions)) OVER (ORDER BY id) AS next
			FROM txsvc.transactions)
		UPDATE txsvc.transactions t SET commit_log_offset = p.c, queue_offset = p.q FROM pairs p
		WHERE t.id = p.next AND NOT t.outbox`); err != nil {
		t.Fatal(err)
	}

	e.Start().Ready()
	if got := e.CheckOrders(servicetest.RecoverLimit); got != count {
		t.Errorf("%d transactions are committed, want %d", got, count)
	}
}

// TestNothingLostWhenHalfMessageIsDiscarded: the broker gives up its
// check-backs while no replica runs. The committed messages must still be
// delivered.
func TestNothingLostWhenHalfMessageIsDiscarded(t *testing.T) {
	t.Parallel()
	once := maps.Clone(servicetest.Impatient)
	once["transactionCheckMax"] = "1"
	e, _ := servicetest.NewLentEnv(t, devstack.Options{BrokerConfig: once})

	const count = 10
	e.ShortenLease()
	e2e.DieAfterCommits(e, count)

	// The broker moves half messages to this topic when it gives up its check-backs.
	await.Success(t, 60*time.Second, func() error {
		discarded, err := e.MQ.Reader().MaxOffset(context.Background(), devstack.BrokerName(0),
			"TRANS_CHECK_MAX_TIME_TOPIC", 0)
		if err != nil || discarded < count {
			return fmt.Errorf("%d half messages are given up (%v)", discarded, err)
		}
		return nil
	})

	e.Start().Ready()
	if got := e.CheckOrders(servicetest.RecoverLimit); got != count {
		t.Errorf("%d transactions are committed, want %d", got, count)
	}
}

// TestNothingLostWhenSearchIsSlow: the broker needs longer than a lease's time to write
// to say that it lacks a message.
func TestNothingLostWhenSearchIsSlow(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e2e.DieAfterCommits(e, 1)

	var delayed atomic.Int32
	broker, variable := e2e.BehindNetwork(e)
	broker.ChangeReplies(func(frame []byte) []byte {
		if bytes.Contains(frame, []byte("can not find message")) {
			delayed.Add(1)
			time.Sleep(txn.DefaultTiming().WriteTimeout)
		}
		return frame
	})

	e.Start(variable).Ready()
	if got := e.CheckOrders(servicetest.RecoverLimit); got != 1 || delayed.Load() == 0 {
		t.Errorf("got %d messages after %d slow replies, want 1 after some", got, delayed.Load())
	}
}

// TestNothingLostWhenBrokerIsSlow: each reply takes longer than the interval of the
// probes. The row in doubt is delivered although the broker stays that slow.
func TestNothingLostWhenBrokerIsSlow(t *testing.T) {
	t.Parallel()
	e := servicetest.NewEnv(t)
	e2e.DieAfterCommits(e, 1)

	broker, variable := e2e.BehindNetwork(e)
	broker.DelayReplies(txn.DefaultTiming().ProbeInterval + 200*time.Millisecond)

	e.Start(variable).Ready()

	// Each call of the recovery pays the latency.
	if got := e.CheckOrders(2 * servicetest.RecoverLimit); got != 1 {
		t.Errorf("got %d messages, want 1", got)
	}
}
