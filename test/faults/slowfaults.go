package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
)

var slowFaults = []fault{
	{name: "slow-local", about: "local transactions of 10 s, beyond transactionTimeOut", proves: true, draw: slowLocal},
}

// A gate is an advisory lock (32, gate) that local transactions share. The shop
// passes gate 0, and each slow kind has its own. A lock on a table would not
// do, because it also blocks the preparation of statements, which has a shorter
// timeout.
const gateCount = 4

// slowDuration is how long slowLocal closes the gates. It exceeds the broker's
// transactionTimeOut, so check-backs arrive, but not the kinds' timeout, so the
// transactions still commit.
const slowDuration = 10 * time.Second

// slowLocal closes the gates. The local transactions of the slow kinds and of
// the shop wait, and then all of them commit.
func slowLocal(*rand.Rand) event {
	return event{
		detail: slowDuration.String(), reserves: []string{partGates, partDatabase}, length: slowDuration,
		run: func(ctx context.Context, w *world) (string, error) {
			openGates, err := w.closeGates(ctx)
			if err != nil {
				return "", err
			}
			defer openGates()

			pause.For(ctx, slowDuration)
			waiting, closed, err := w.waitingSince(ctx, time.Now())
			if err != nil || closed < gateCount {
				return "", err
			}
			return plural(waiting, "local transactions") + " waited", nil
		},
	}
}

// waitingSince returns how many local transactions have waited since that time,
// and at how many gates.
func (w *world) waitingSince(ctx context.Context, since time.Time) (waiting, closed int, err error) {
	detached := context.WithoutCancel(ctx)
	err = retry(detached, 10*time.Second, func() error { // the pool may have sessions that a fault has ended
		return w.db.QueryRow(detached, `SELECT count(*), count(DISTINCT objid) FROM pg_locks
			WHERE locktype = 'advisory' AND classid = 32 AND objsubid = 2 AND NOT granted AND waitstart <= $1`,
			since).Scan(&waiting, &closed)
	})
	return waiting, closed, err
}

func slowKinds() []kind {
	return slices.DeleteFunc(slices.Clone(kinds), func(k kind) bool { return k.gate == 0 })
}

// waiterCount is the number of requests of each slow kind that closeGates posts.
// Their keys are random, because any fixed keys can miss one of up to four brokers.
const waiterCount = 5

// closeGates makes the local transactions of the slow kinds and of the shop
// wait until openGates is called. Until then, their half messages are undecided. It
// posts some requests itself, because the load has few of these kinds.
func (w *world) closeGates(ctx context.Context) (openGates func(), err error) {
	var tx pgx.Tx
	err = retry(ctx, 10*time.Second, func() (err error) { // the pool may have sessions that a fault has ended
		tx, err = w.db.Begin(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}

	posting, stop := context.WithCancel(ctx)
	var posts sync.WaitGroup
	openGates = func() {
		_ = tx.Rollback(context.WithoutCancel(ctx))
		stop() // the service finishes a transaction whose client hangs up
		posts.Wait()
	}

	if _, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock(32, gate) FROM generate_series(0, $1::int - 1) AS gate`,
		gateCount); err != nil {
		openGates()
		return nil, err
	}

	for _, k := range slowKinds() {
		for n := range waiterCount {
			posts.Go(func() { w.postWaiter(posting, k, n) })
		}
	}
	return openGates, nil
}

// postWaiter repeats one request until it has committed or ctx ends.
func (w *world) postWaiter(ctx context.Context, k kind, n int) {
	defer w.tallies[k.way].begin()()

	body := fmt.Sprintf(`{"kind": %q, "id": "waiter-%s", "shard_key": "waiter-%d", "payload": {"n": 1, %s}}`,
		k.name, remoting.UniqKey(), rand.Uint32(), itemsJSON)
	_ = retry(ctx, settleTimeout, func() error { // the sweep judges the transaction, whatever the answer is
		n++
		_, err := postWithTimeout(ctx, settleTimeout, w.replicas[n%replicaCount].url()+"/v1/transactions", body)
		return err
	})
}
