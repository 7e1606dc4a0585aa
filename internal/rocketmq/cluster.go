package rocketmq

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/txn/health"
)

// cluster has the connections and the facts about brokers that all parts of a
// Client share.
type cluster struct {
	remote *remoting.Client
	log    *slog.Logger
	timing txn.Timing
	health *health.Board

	settings     settings
	featureCache featureCache

	ctx     context.Context // cancelled by the method stop
	cancel  context.CancelFunc
	closing sync.Mutex // keeps loops from starting while ctx ends
	loops   sync.WaitGroup
}

func newCluster(remote *remoting.Client, timing txn.Timing, log *slog.Logger) *cluster {
	c := &cluster{remote: remote, log: log, timing: timing, health: health.NewBoard(timing)}
	c.settings.known = make(map[brokerTopic]topicSetting)
	c.featureCache.byBroker = make(map[string]features)
	c.ctx, c.cancel = context.WithCancel(context.Background())

	return c
}

// Health returns the board on which the client records the results of its sends.
func (c *cluster) Health() *health.Board { return c.health }

// Probe asks the broker for a sign of life; see delivery.Broker.
func (c *cluster) Probe(ctx context.Context, broker string) error {
	return QueryError(c.remote.Ping(ctx, broker), "pinging the broker")
}

// Brokers returns the names of all known masters, sorted.
func (c *cluster) Brokers() []string {
	status := c.remote.Status()
	names := make([]string, len(status.Brokers))
	for i, b := range status.Brokers {
		names[i] = b.Name
	}

	return names
}

// Answers reports whether the broker is connected and has answered its last
// heartbeat.
func (c *cluster) Answers(broker string) bool {
	return slices.ContainsFunc(c.remote.Status().Brokers, func(b remoting.BrokerStatus) bool {
		return b.Name == broker && b.Ready()
	})
}

// Lists reports whether a name server lists the broker.
func (c *cluster) Lists(broker string) bool { return slices.Contains(c.Brokers(), broker) }

// goBackground runs a function in a goroutine, for which Close waits. It returns
// false if the client is closed.
func (c *cluster) goBackground(run func()) bool {
	c.closing.Lock()
	defer c.closing.Unlock()

	if c.ctx.Err() != nil {
		return false
	}

	c.loops.Go(run)
	return true
}

// stop ends the work in the background, and waits for it.
func (c *cluster) stop() {
	c.closing.Lock()
	c.cancel()
	c.closing.Unlock()

	c.loops.Wait()
}
