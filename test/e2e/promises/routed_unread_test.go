//go:build full || long

package promises

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/topictest"
)

// TestRoutedPastUnreadQueues: a topic has more queues for writing than for
// reading. No message goes to a queue that no consumer reads, with or without a
// transaction. Messages that wait for such a queue go to another one. /readyz
// says why the service is degraded.
func TestRoutedPastUnreadQueues(t *testing.T) {
	t.Parallel()
	const written, readable, each = 8, 4, 16
	e := servicetest.NewEnv(t)

	share := remoting.QueueData{
		Broker: devstack.BrokerName(0),
		Read:   written,
		Write:  written,
		Perm:   remoting.PermRead | remoting.PermWrite,
	}
	if err := topictest.Change(t.Context(), e.MQ, e.Topic, share); err != nil {
		t.Fatal(err)
	}

	kinds := fmt.Sprintf(`
kinds:
  half: {topic: %[1]s, local: {sql: SELECT @id AS id}}
  boxed: {topic: %[1]s, delivery: outbox, local: {sql: SELECT @id AS id}}
`, e.Topic)
	e.Config = e.WriteConfig(kinds)

	post := func(s *servicetest.Service, kind, prefix string, status int) {
		var wg sync.WaitGroup
		for i := range each {
			wg.Go(func() {
				a, err := s.Post("/v1/transactions",
					fmt.Sprintf(`{"kind": %q, "id": "%[2]s-%[1]s-%[3]d", "shard_key": "k%[3]d", "payload": {}}`,
						kind, prefix, i))
				switch {
				case status == 0: // the process dies before it answers
				case err != nil || a.HTTPStatus != status || a.Queue.ID >= readable:
					t.Errorf("%s: got %d %s (%v), want %d and a queue that is read",
						kind, a.HTTPStatus, a.Raw, err, status)
				}
			})
		}
		wg.Wait()
	}

	s := e.Start(fmt.Sprintf("TXSVC_FAILPOINT=committed@%d", each)).Ready()
	post(s, "half", "waited", 0)
	s.AwaitDeath()

	if _, err := e.DB.Exec(t.Context(), `INSERT INTO txsvc.transactions
		(id, kind, state, delivery, shard_key, topic, tag, broker, queue_id,
			selector, reason, uniq_key, commit_log_offset, queue_offset, body, created_at, decided_at, lease_until, outbox)
		SELECT 'waited-boxed-' || n, 'boxed', 'committed', 'pending', 'k' || n, $1, '', 'broker-a', n % $2, '', '',
		upper(md5(n::text)), -1, -1, '{}', now(), now(), now(), true
		FROM generate_series(1, $3) AS n`, e.Topic, written, each); err != nil {
		t.Fatal(err)
	}

	var waited int
	if err := e.DB.QueryRow(t.Context(), `SELECT count(*) FROM txsvc.transactions WHERE queue_id >= $1`,
		readable).Scan(&waited); err != nil || waited < each {
		t.Fatalf("%d messages wait for queues that are not read (%v), want at least %d", waited, err, each)
	}

	share.Read = readable
	if err := topictest.Change(t.Context(), e.MQ, e.Topic, share); err != nil {
		t.Fatal(err)
	}

	// The selector of this kind keeps keys in their queues, so the service has
	// to know the topic's current queues first.
	e.Config = e.WriteConfig(kinds +
		fmt.Sprintf("  lined: {topic: %s, ordered: true, local: {sql: SELECT @id AS id}}\n", e.Topic))
	s = e.Start().Ready()
	e2e.AssertDegraded(s, t, "4 queues; broker broker-a has 8 queues to write and 4 to read, "+
		"so its queues 4 to 7 are not used: no consumer reads them")

	for _, q := range topicStateOf(s, t, e.Topic).Queues {
		if !q.Writable || q.Readable != (q.ID < readable) {
			t.Errorf("got %+v", q)
		}
	}
	if p := previewRoute(s, e.Topic, "k1"); p.Queues != readable || p.Queue.ID >= readable {
		t.Errorf("preview: got %+v, want one of %d queues", p, readable)
	}

	for _, kind := range []string{"half", "boxed", "lined"} {
		post(s, kind, "new", http.StatusCreated)
	}
	for i := range each {
		if r := e2e.MustSendMessage(e, s, fmt.Sprint("k", i), `"body": 1`, http.StatusCreated); r.Queue.ID >= readable {
			t.Errorf("a message without a transaction: got %s", r.Raw)
		}
	}

	await.Success(t, servicetest.RecoverLimit, func() error {
		var pending int
		err := e.DB.QueryRow(context.Background(),
			`SELECT count(*) FROM txsvc.current WHERE delivery <> 'delivered' OR queue_id >= $1`,
			readable).Scan(&pending)
		if err == nil && pending > 0 {
			err = fmt.Errorf("%d messages are not delivered to a queue that is read", pending)
		}
		return err
	})

	await.Success(t, pickUpTimeout, func() error { // a message reaches its queue a moment after the broker's answer
		found := e.Visible()
		if got, want := len(found[""]), each; got != want {
			return fmt.Errorf("%d messages without a transaction are visible, want %d", got, want)
		}

		delete(found, "")
		if got, want := len(found), 5*each; got != want {
			return fmt.Errorf("%d transactions are visible, want %d", got, want)
		}
		for id, copies := range found {
			if len(copies) != 1 {
				t.Fatalf("%s is visible %d times", id, len(copies))
			}
		}
		return nil
	})

	for id := readable; id < written; id++ {
		if end, err := e.MQ.Reader().MaxOffset(t.Context(), share.Broker, e.Topic, id); err != nil || end != 0 {
			t.Errorf("queue %d, which no consumer reads, has %d messages (%v)", id, end, err)
		}
	}

	got := s.AwaitLog("the queue of a pending message was removed, or is not read any more", waited)
	if got != waited {
		t.Errorf("%d messages are told to have got another queue, want %d", got, waited)
	}
}
