//go:build long

package promises

import (
	"bytes"
	bigendian "encoding/binary"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/tools/devstack"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/await"
	"github.com/txsvc/txsvc/test/harness/e2e"
	"github.com/txsvc/txsvc/test/harness/proxy"
	"github.com/txsvc/txsvc/test/harness/servicetest"
)

// TestHoldAtScale measures how long messages wait after a restart of a distant broker
// with many topics and groups. It needs an idle machine.
func TestHoldAtScale(t *testing.T) {
	const topics, queues, groups, limit = 100, 8, 3, 10 * time.Second
	e, stack := servicetest.NewPrivateEnv(t, devstack.Options{})
	e.Timing = txn.DefaultTiming()
	g := &groupLoss{repairFixture: &repairFixture{cuttableBroker: cuttableBroker{e, stack}}}

	names := g.createTopics(topics, queues, groups)
	e.Config = e.WriteConfig("topics: {" + strings.Join(names, ": {}, ") + ": {}}\n" +
		"kinds: {unused: {topic: " + names[0] + ", local: {sql: SELECT 1}}}")
	link, variable := behindDistance(e, 15*time.Millisecond)
	g.service = e.Start(variable).Ready()

	publish := func(topics []string, count int) {
		e.Exec(fmt.Sprintf(`SELECT count(txsvc.publish(topic, 'key-' || n, 'body'))
			FROM unnest('{%s}'::text[]) AS topic, generate_series(1, %d) AS n`, strings.Join(topics, ","), count))
	}

	// The first topic is left out, because it loses messages.
	measure := func(name string, restart func()) {
		run := g.column(`SELECT run FROM txsvc.brokers`)[0]
		publish(names[1:], 1)
		restart()

		await.True(t, time.Minute, "the service connects", func() bool {
			return g.column(`SELECT run FROM txsvc.brokers`)[0] != run
		})
		began := time.Now()
		before := link.requests.Load()
		await.True(t, time.Minute, "the messages are visible", func() bool {
			time.Sleep(100 * time.Millisecond) // the service needs the cores
			return e.Value(`SELECT (SELECT count(*) FROM txsvc.published) + count(*) FROM txsvc.transactions
				WHERE delivery = 'pending' AND topic <> '`+names[0]+`'`) == 0
		})

		took := time.Since(began).Round(100 * time.Millisecond)
		t.Logf("%s: messages waited for %s, and the broker got %d requests", name, took, link.requests.Load()-before)
		if took > limit {
			t.Errorf("%s: got a wait of %s, want at most %s", name, took, limit)
		}
	}

	publish(names, 2*queues)
	e.AwaitAllSent()
	g.must(stack.Broker(0).Stop(t.Context()))
	measure("a clean restart", g.startBroker)

	publish(names, 2*queues)
	e.AwaitAllSent()
	end := g.logEnd()
	publish(names[:1], 50)
	e.AwaitAllSent()
	stack.Broker(0).Kill()
	measure("a loss in another topic", func() { g.cut(end) })
}

// createTopics creates topics with stopped groups, and returns their names.
func (g *groupLoss) createTopics(topics, queues, groups int) []string {
	g.T.Helper()
	ctx := g.T.Context()
	names := make([]string, topics)

	var all errgroup.Group
	all.SetLimit(4)
	for i := range names {
		names[i] = fmt.Sprint(g.Topic, "-", i)
		all.Go(func() error {
			err := g.MQ.Admin().CreateTopic(ctx, names[i], queues)
			for n := 0; n < groups*queues && err == nil; n++ {
				group := fmt.Sprint("group-", i, "-", n/queues)
				err = g.MQ.Admin().SetConsumerOffset(ctx, "broker-a", group, names[i], n%queues, 0)
			}
			return err
		})
	}
	g.must(all.Wait())

	return names
}

// distance delays the frames between a service and its broker, in each direction.
type distance struct {
	delay    time.Duration
	requests atomic.Int64
}

// behindDistance is like e2e.BehindNetwork.
func behindDistance(e *servicetest.Env, delay time.Duration) (d *distance, variable string) {
	e.T.Helper()
	route, err := e.MQ.RefreshRoute(e.T.Context(), e.Topic)
	if err != nil {
		e.T.Fatal(err)
	}

	d = &distance{delay: delay}
	addr := route.Queues[0].Addr
	broker, err := proxy.New(e.T.Context(), addr, proxy.Hooks[*distantWire]{
		Open: func(client, server net.Conn) *distantWire { return &distantWire{d, client, server} },
	})
	if err != nil {
		e.T.Fatal(err)
	}
	e.T.Cleanup(broker.Close)

	names := e2e.NewNetwork(e.T, e.Nameservers[0], func(frame []byte) []byte {
		frame = bytes.ReplaceAll(frame, []byte(addr), []byte(broker.Addr()))
		bigendian.BigEndian.PutUint32(frame, uint32(len(frame)-4))
		return frame
	})

	return d, "TXSVC_NAMESERVERS=" + names.Addr()
}

// distantWire is a connection over a distance.
type distantWire struct {
	distance       *distance
	client, server net.Conn
}

// Carry copies the frames of both sides.
func (w *distantWire) Carry() {
	var wg sync.WaitGroup
	wg.Go(func() { w.forward(w.client, w.server, &w.distance.requests) })
	wg.Go(func() { w.forward(w.server, w.client, new(atomic.Int64)) })
	wg.Wait()
}

// Cut breaks the connection.
func (w *distantWire) Cut() {
	_ = w.client.Close()
	_ = w.server.Close()
}

// forward keeps reading while frames wait, so that the delay limits no throughput.
func (w *distantWire) forward(from, to net.Conn, count *atomic.Int64) {
	type delayed struct {
		due   time.Time
		frame []byte
	}
	frames := make(chan delayed, 4096)

	go func() {
		defer close(frames)

		for {
			frame, err := e2e.ReadFrame(from)
			if err != nil {
				return
			}
			count.Add(1)
			frames <- delayed{time.Now().Add(w.distance.delay), frame}
		}
	}()

	for next := range frames {
		time.Sleep(time.Until(next.due))
		_, _ = to.Write(next.frame) // the other direction notices a broken connection
	}
	w.Cut()
}
