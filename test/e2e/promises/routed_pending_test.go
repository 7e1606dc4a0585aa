//go:build full || long

package promises

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// pendingRemoved: all replicas are dead, and an operator removes queues for
// which committed messages still wait. Each message is later delivered once, to
// a queue that exists. The messages of a key with ordered: true are in the
// order of their commits.
func (r *routingFixture) pendingRemoved(t *testing.T) {
	for _, s := range r.replicas {
		s.Stop()
	}

	const each = 20 // messages for each topic; both replicas send one for each key
	topics := []string{"half", "lined", "boxed"}

	// Start both replicas first. A slow start of the second one could outlast
	// the leases of the first one, and it would then deliver those messages.
	dying := r.Replicas(2, fmt.Sprintf("TXSVC_FAILPOINT=committed@%d", each/2*len(topics)))

	var wg sync.WaitGroup
	for i, s := range dying {
		for _, topic := range topics {
			for _, key := range keys(each / 2) {
				body := fmt.Sprintf(`{"kind": %q, "id": "%[1]s-%[2]s-%[3]d", "shard_key": %[2]q, "payload": {}}`,
					topic, key, i)
				wg.Go(func() { // repeat until the process dies, because a busy machine answers 503 at first
					for began := time.Now(); time.Since(began) < time.Minute; {
						if _, err := s.Post("/v1/transactions", body); err != nil {
							return
						}
					}
				})
			}
		}
	}
	wg.Wait()
	for _, s := range dying {
		s.AwaitDeath()
	}

	found := make(map[string][]servicetest.Queue)
	for _, topic := range topics { // some outbox messages are visible already, even if their rows still say pending
		if err := r.read(topic, found); err != nil {
			t.Fatal(err)
		}
	}
	r.recordSeen(found)

	count := func(where string) (n int) {
		t.Helper()
		err := r.DB.QueryRow(context.Background(), `SELECT count(*) FROM txsvc.current
			WHERE topic = ANY ($1) AND NOT id = ANY ($2) AND `+where, topics,
			slices.AppendSeq([]string{}, maps.Keys(found))).Scan(&n)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}

	const left = 1
	pending := count(`delivery = 'pending'`)
	removed := count(fmt.Sprintf(`delivery = 'pending' AND queue_id >= %d`, left))
	if pending < 2*each || removed < pending/2 {
		t.Fatalf("%d messages are pending, %d of them in queues that go; want %d, and most of them",
			pending, removed, each*len(topics))
	}
	t.Logf("%d messages are pending, %d of them in queues that go", pending, removed)

	for _, topic := range topics {
		for i := range 2 {
			r.change(t, topic, remoting.QueueData{
				Broker: devstack.BrokerName(i),
				Read:   left,
				Write:  left,
				Perm:   remoting.PermRead | remoting.PermWrite,
			})
		}
		await.True(t, pickUpTimeout, "fewer queues at the name server", func() bool {
			route, err := r.MQ.RefreshRoute(t.Context(), topic)
			return err == nil && len(route.Queues) == 2 && route.Queues[0].Read == left && route.Queues[1].Read == left
		})
	}

	r.Exec(`CREATE TABLE ids_before AS SELECT id, uniq_key FROM txsvc.transactions`)
	s := r.Start().Ready()
	r.replicas = []*servicetest.Service{s}
	r.assertSettled(t, topics...)
	if n := count(fmt.Sprintf(`queue_id >= %d`, left)); n != 0 {
		t.Errorf("%d rows still name a queue that was removed", n)
	}

	if n := r.Value(`SELECT count(*) FROM ids_before b JOIN txsvc.transactions t USING (id)
		WHERE t.uniq_key <> b.uniq_key`); n != 0 {
		t.Errorf("%d messages have another message id, so an inbox would not recognize them", n)
	}

	if got := s.AwaitLog("the queue of a pending message was removed", removed); got != removed {
		t.Errorf("%d messages are told to have got another queue, want %d", got, removed)
	}

	got := 0.0
	for _, path := range []string{"resolver", "relay", "checkback"} {
		got += s.Metric(`txsvc_deliveries_total{path="` + path + `",result="rerouted"}`)
	}
	if got != float64(removed) {
		t.Errorf("%v are counted, want %d", got, removed)
	}
	if got := s.Metric("txsvc_duplicates_suspected_total"); got != 0 {
		t.Errorf("%v duplicates are suspected, want none", got)
	}
}
