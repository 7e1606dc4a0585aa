package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// The replica behind the proxy also sends to a TRANSACTION topic. There, a
// delivered message can still wait for a check-back, so only the final count
// checks this way, and the check of a round does not.

const (
	halvesTopic = "faults-transaction"
	// rejectedShare says that the database rejects one of so many requests.
	rejectedShare = 10
	// checkbackDelay is the longest wait of a half message for its first
	// check-back: transactionTimeOut, and the time between two scans.
	checkbackDelay = 36 * time.Second
)

var halvesKind = kind{name: "proxied.halves", way: ProxiedHalves, topic: halvesTopic, table: "faults_halves"}

// hastyFaults can make a broker ask back every second. It then asks about half
// messages that were committed, and can give one up before txsvc was asked.
var hastyFaults = []string{"checkback-storm", "discard", "rocksdb-halves", "shared-group"}

// loadHalves posts transactions for the TRANSACTION topic until ctx ends. It
// repeats no request, because the database shows which have committed.
func (w *world) loadHalves(ctx context.Context, run string, rate float64) {
	client := &http.Client{Transport: new(http.Transport), Timeout: retryFor}
	defer client.CloseIdleConnections()

	var requests sync.WaitGroup
	defer requests.Wait()

	for i := 1; pause.For(ctx, time.Duration(float64(time.Second)/rate)); i++ {
		n := i
		if i%rejectedShare == 0 {
			n = -i
		}
		body := fmt.Sprintf(`{"kind": %q, "id": "%s-h%d", "shard_key": "key-%d", "payload": {"n": %d}}`,
			halvesKind.name, run, i, i%proxiedKeys, n)

		requests.Go(func() {
			defer w.tallies[ProxiedHalves].begin()()

			request, _ := http.NewRequestWithContext(context.WithoutCancel(ctx), http.MethodPost,
				w.proxied.url()+"/v1/transactions", strings.NewReader(body)) // the URL is valid
			request.Header.Set("Content-Type", "application/json")
			if response, err := client.Do(request); err == nil {
				_ = response.Body.Close()
			}
		})
	}
}

func (w *world) halvesLedger() ledger {
	return sqlLedger(ProxiedHalves, halvesTopic, w.proxiedDB, fmt.Sprintf(kindEntries, halvesKind.table))
}

// awaitHalves waits until check-backs have made up for all lost commits.
func (w *world) awaitHalves(ctx context.Context, until time.Time) {
	for ; time.Now().Before(until); pause.For(ctx, time.Second) {
		known, err := w.readExcuses(ctx)
		if err != nil {
			continue
		}
		if c, err := w.compare(ctx, w.halvesLedger(), known); err == nil && c.Lost == 0 {
			return
		}
	}
}

// readLostHalves returns the TX_IDs of the topic's half messages that a broker
// has given up, or left behind in RocksDB. No check-back can make up for their
// lost commits.
func (w *world) readLostHalves(ctx context.Context, cuts []cut) (map[string]bool, error) {
	ids := make(map[string]bool)
	see := func(m *remoting.Message) {
		if m.Properties.Get("REAL_TOPIC") == halvesTopic {
			ids[m.Properties.Get(propTxID)] = true
		}
	}

	for _, lost := range cuts {
		for i := range lost.messages {
			if m := &lost.messages[i]; m.Topic == givenUpTopic {
				see(m)
			}
		}
	}

	route, err := w.mq.RefreshRoute(ctx, halvesTopic)
	if err != nil {
		return nil, err
	}
	for _, q := range route.Queues {
		for _, topic := range []string{givenUpTopic, rocksDBTopic} {
			if w.maxOffset(ctx, q.Broker, topic) == 0 {
				continue
			}
			if _, err := (rig.Queue{Topic: topic, Broker: q.Broker}).Read(ctx, w.mq, 0, see); err != nil {
				return nil, err
			}
		}
	}

	return ids, nil
}

// halvesAtRisk returns for how many seconds of load an injection excuses copies
// and losses in the TRANSACTION topic.
func halvesAtRisk(h Happened) (copied, lost time.Duration) {
	if slices.Contains(hastyFaults, h.Fault) {
		return maxCut + h.Took, checkbackDelay + h.Took
	}

	// A broker that dies forgets its last commits, and asks about them.
	f, known := faultNamed(h.Fault)
	isBroker := func(part string) bool { return strings.HasPrefix(part, "broker-") }
	if known && slices.ContainsFunc(f.draw(rand.New(rand.NewPCG(0, 0))).reserves, isBroker) {
		return maxCut, 0
	}

	return 0, 0
}

// mayCauseResend reports whether the service behind the proxy may take an injection
// for a loss, although it has erased nothing. Half messages in RocksDB have offsets of
// their own, and a clock that jumps or a long outage looks like an absence.
func mayCauseResend(h Happened) bool {
	f, _ := faultNamed(h.Fault)
	return h.Fault == "rocksdb-halves" || h.Fault == "database-clock" || !f.cuts && h.Took > checkbackDelay
}

func proxyKill(r *rand.Rand) event {
	down := between(r, 0, 4*time.Second)

	return event{
		detail: fmt.Sprintf("down for %s", down),
		// A proxy starts only while its name server and its brokers answer.
		reserves: []string{partProxy, partNameserver, partBroker(0), partBroker(1)},
		length:   down + 10*time.Second,
		run: func(ctx context.Context, w *world) (string, error) {
			w.proxy.Kill()
			hold(ctx, down)
			return "", rig.Start(w.proxy.Process)
		},
	}
}

func lostCommits(r *rand.Rand) event {
	held := between(r, 2*time.Second, 5*time.Second)

	return event{
		detail: held.String(), reserves: []string{partProxy}, length: held,
		run: func(ctx context.Context, w *world) (string, error) {
			link := w.proxied.links[linkProxy]
			before := link.LostCommits()

			link.LoseCommits(true)
			hold(ctx, held)
			link.LoseCommits(false)

			if lost := link.LostCommits() - before; lost > 0 {
				return fmt.Sprintf("%d commits were lost", lost), nil
			}
			return "", nil
		},
	}
}
