package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
	"github.com/txsvc/txsvc/test/harness/rig"
)

// companyWarmUp is the traffic before a measurement. The replicas open their
// connections meanwhile, and turn notifications off.
const companyWarmUp = 2 * time.Second

// dispatchTimeout is the time after which a missing message counts as lost.
const dispatchTimeout = 30 * time.Second

// visibleMessage is a message that was read from its queue.
type visibleMessage struct {
	broker string
	after  time.Duration // from the time at which it was due
}

// companyTurn is the result of one measurement under steady traffic.
type companyTurn struct {
	messages []visibleMessage // of the requests after the warm-up
	refused  refusals
	defects  defects
}

// visibleAfter returns a quantile of the times until the messages were visible, in ms.
// It leaves out the messages of one broker.
func (t *companyTurn) visibleAfter(quantile float64, exceptBroker string) float64 {
	var times []float64
	for _, m := range t.messages {
		if m.broker != exceptBroker {
			times = append(times, milliseconds(m.after))
		}
	}
	if len(times) == 0 {
		return math.Inf(1)
	}

	slices.Sort(times)
	return times[int(quantile*float64(len(times)-1))]
}

// warmUp sends in all ways for -duration, so that the replicas have opened connections,
// and the brokers have compiled their code.
func (in *installation) warmUp(ctx context.Context) error {
	_, err := in.takeTurn(ctx, traffic{ways: companyWays, isSpread: true}, func() error { return in.company.keepCalm(ctx) })
	return err
}

// takeTurn sends steady traffic while during runs. Then it compares the answers, the
// rows and the messages.
func (in *installation) takeTurn(ctx context.Context, t traffic, during func() error) (turn companyTurn, err error) {
	first := in.requests + 1

	var mu sync.Mutex
	sentAt := make(map[int]time.Time)
	c := &clients{send: func(ctx context.Context, n int) string {
		mu.Lock()
		sentAt[n] = time.Now().Add(t.ways[n%len(t.ways)].delay)
		mu.Unlock()

		return in.send(ctx, t, n)
	}}
	c.last.Store(int64(in.requests))

	began := time.Now()
	stop := c.sendSteadily(ctx, in.company.rate)
	pause.For(ctx, companyWarmUp)
	warmedUp := int(c.last.Load())
	err = during()
	stop()
	in.requests = int(c.last.Load())
	if err != nil {
		return turn, err
	}
	turn.refused = c.takeAnswers().refused

	e := evidence{way: t.asWay(), accepted: c.accepted}
	if err := in.readRows(ctx, first, &e); err != nil {
		return turn, err
	}

	// A message is in its queue some time after its row says so.
	offsets := maps.Clone(in.offsets)
	for deadline := time.Now().Add(dispatchTimeout); ; pause.For(ctx, time.Second) {
		in.offsets = maps.Clone(offsets)
		turn.messages = nil

		err = in.readQueues(ctx, began, &e, func(broker string, n int, storedAt time.Time) {
			if n > warmedUp {
				turn.messages = append(turn.messages, visibleMessage{broker, storedAt.Sub(sentAt[n])})
			}
		})
		turn.defects = e.defects()
		if err != nil || turn.defects.Lost == 0 || time.Now().After(deadline) {
			return turn, err
		}
	}
}

// readRows waits until the service has sent its messages, and adds the rows of the
// requests from the given one on to the evidence.
func (in *installation) readRows(ctx context.Context, first int, e *evidence) (err error) {
	deadline := time.Now().Add(settleTimeout)
	for {
		if err := in.pool.QueryRow(ctx, countWaiting).Scan(&e.waiting); err != nil {
			return fmt.Errorf("counting the waiting messages: %w", err)
		}
		if e.waiting == 0 || time.Now().After(deadline) || !pause.For(ctx, 200*time.Millisecond) {
			break
		}
	}

	e.rows, err = readNotes(ctx, in.pool, `n >= $1`, first)
	return err
}

// readQueues adds the new messages to the evidence, and calls visit with each. It
// reads only the queues that the rows since a time name, because there are 64,000.
func (in *installation) readQueues(
	ctx context.Context, since time.Time, e *evidence, visit func(broker string, n int, storedAt time.Time),
) error {
	// CollectRows also returns the error of Query.
	rows, _ := in.pool.Query(ctx, `SELECT DISTINCT topic, broker, queue_id FROM txsvc.transactions
		WHERE created_at >= $1 AND broker <> ''`, since)
	queues, err := pgx.CollectRows(rows, pgx.RowToStructByPos[rig.Queue])
	if err != nil {
		return err
	}

	offsets := make([]int64, len(queues))
	messages := make([][]remoting.Message, len(queues))
	var reads errgroup.Group
	reads.SetLimit(16)
	for i, q := range queues {
		keep := func(m *remoting.Message) { messages[i] = append(messages[i], *m) }
		reads.Go(func() (err error) {
			offsets[i], err = q.Read(ctx, in.company.mq, in.offsets[q], keep)
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return err
	}

	e.queues = make([][]int, len(queues))
	for i, q := range queues {
		in.offsets[q] = offsets[i]
		for _, m := range messages[i] {
			var body struct{ N int }
			_ = json.Unmarshal(m.Body, &body) // no request has the number 0, so damage is counted

			e.queues[i] = append(e.queues[i], body.N)
			visit(q.Broker, body.N, time.UnixMilli(m.StoredAt))
		}
	}

	return nil
}
