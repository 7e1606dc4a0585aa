package setups

import (
	"cmp"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/servicetest"
	"github.com/txsvc/txsvc/test/harness/stacktest"
)

var cellTransactions = flag.Int("cell-transactions", 320, "transactions in TestCells")

// cells is a load balancer that chooses a cell by shard key. A cell is a
// service with its own database and producer group.
type cells struct {
	mu sync.RWMutex                 // read-locked during each request
	of map[int]*servicetest.Service // by key
}

// post sends the n-th transaction of a key to the cell of this key, and waits
// for the answer.
func (c *cells) post(t *testing.T, key, n int) {
	c.mu.RLock()
	defer c.mu.RUnlock()

	id := fmt.Sprintf("%d-%d", key, n)
	a, err := c.of[key].Post("/v1/transactions",
		fmt.Sprintf(`{"kind": "step", "id": %q, "shard_key": "key-%02d", "payload": {}}`, id, key))
	if err != nil || a.HTTPStatus != http.StatusCreated {
		t.Errorf("%s: got %d %s, %v", id, a.HTTPStatus, a.Raw, err)
	}
}

// TestCells runs two cells with one RocketMQ. Each cell has its own database,
// producer group and replicas. While clients send transactions, half of the
// keys move from the first cell to the second, as
// docs/deploy.md#scale-beyond-one-database describes. Each message must be
// visible exactly once, and the messages of a key in order.
func TestCells(t *testing.T) {
	t.Parallel()
	const keys = 32
	each := *cellTransactions / keys
	first := servicetest.NewEnv(t)
	second := servicetest.NewEnvOn(t, stacktest.NewMigrated(t), stacktest.Shared(t).Nameservers)
	config := first.WriteConfig(fmt.Sprintf(
		`kinds: {step: {topic: %s, ordered: true, local: {sql: "SELECT 1 AS one"}}}`, first.Topic))
	first.Config = config
	second.Config = config

	balancer := &cells{of: make(map[int]*servicetest.Service)}
	from := first.Start().Ready()
	to := second.Start().Ready()
	for key := range keys {
		balancer.of[key] = from
	}

	var clients sync.WaitGroup
	moved := make(chan struct{})
	half := make(chan struct{}, keys)
	for key := range keys {
		clients.Go(func() {
			for n := range each {
				if n == each/2 {
					half <- struct{}{}
				}
				if n == each-1 { // no client may finish before its key has moved
					<-moved
				}
				balancer.post(t, key, n)
			}
		})
	}

	for range keys / 2 {
		<-half
	}

	countWaiting := strings.NewReplacer(`'m'`, `'key-16'`, `'z'`, `'key-31'`).Replace(e2e.SQLOf(t, e2e.CellsSection)[0])
	balancer.mu.Lock() // waits until running requests have ended, and makes new ones wait
	await.Success(t, time.Minute, func() error {
		if n := first.Value(countWaiting); n > 0 {
			return fmt.Errorf("%d messages of the range are pending", n)
		}
		return nil
	})
	for key := keys / 2; key < keys; key++ {
		balancer.of[key] = to
	}
	balancer.mu.Unlock()
	close(moved)
	clients.Wait()

	first.AwaitDelivered()
	second.AwaitDelivered()
	var all []remoting.Message
	await.Success(t, servicetest.RecoverLimit, func() error {
		all = nil
		for _, copies := range first.Visible() {
			all = append(all, copies...)
		}
		if len(all) != keys*each {
			return fmt.Errorf("%d messages are visible, want %d", len(all), keys*each)
		}
		return nil
	})

	slices.SortFunc(all, func(a, b remoting.Message) int { return cmp.Compare(a.QueueOffset, b.QueueOffset) })
	next := make(map[int]int)
	queue := make(map[int]int32)
	for _, m := range all {
		var key, n int
		if _, err := fmt.Sscanf(m.Properties.Get("TX_ID"), "%d-%d", &key, &n); err != nil {
			t.Fatal(err)
		}
		if n != next[key] || n > 0 && m.QueueID != queue[key] {
			t.Errorf("key %d: got number %d in queue %d, want %d in queue %d", key, n, m.QueueID, next[key], queue[key])
		}
		next[key] = n + 1
		queue[key] = m.QueueID
	}

	if n := second.Value(`SELECT count(*) FROM txsvc.transactions`); n == 0 {
		t.Error("the second cell has no transaction")
	}
	t.Logf("%d messages are visible, %d of them from the second cell",
		len(all), second.Value(`SELECT count(*) FROM txsvc.transactions`))
}
