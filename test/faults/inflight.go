package faults

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file measures the messages in flight at each fault, which are the ceilings
// of the excuses.

const sampleInterval = 500 * time.Millisecond

// sample has the unconfirmed messages behind the proxy at one moment.
type sample struct {
	at  time.Time
	ids []string
}

// samples are sorted by their time.
type samples []sample

// peak returns the ids of the largest sample in a span of time.
func (list samples) peak(from, until time.Time) (ids []string) {
	for _, s := range list {
		isWithin := !s.at.Before(from) && !s.at.After(until)
		if isWithin && len(s.ids) > len(ids) {
			ids = s.ids
		}
	}
	return ids
}

// withoutBacklog leaves out the messages that were only waiting. A fault cannot
// double a message unless a copy is in a queue or on its way there.
func (list samples) withoutBacklog(sentAt sendTimes) samples {
	var sent samples
	for _, s := range list {
		ids := slices.DeleteFunc(slices.Clone(s.ids), func(id string) bool {
			first, ok := sentAt[id]
			return !ok || first.After(s.at)
		})
		sent = append(sent, sample{s.at, ids})
	}
	return sent
}

// sendTimes has, by TX_ID, the time of the first send that reached a queue.
type sendTimes map[string]time.Time

func (t sendTimes) see(_ string, m *remoting.Message) {
	id := m.Properties.Get(propTxID)
	at := time.UnixMilli(m.BornAt) // the broker's own clock may be skewed
	if first, ok := t[id]; !ok || at.Before(first) {
		t[id] = at
	}
}

// readSendTimes reads a topic of the service behind the proxy.
func (w *world) readSendTimes(ctx context.Context, topic string) (sendTimes, error) {
	ctx, cancel := context.WithTimeout(ctx, sweepTimeout)
	defer cancel()

	times := make(sendTimes)
	if err := w.readTopic(ctx, topic, times.see); err != nil {
		return nil, fmt.Errorf("reading when messages passed the proxy: %w", err)
	}
	return times, nil
}

// sampleProxied takes samples until stop is called. It skips the moments at which
// the database does not answer.
func (w *world) sampleProxied(ctx context.Context) (stop func() samples) {
	const query = `SELECT array_agg(id) FROM txsvc.current WHERE delivery = 'pending'`

	ctx, cancel := context.WithCancel(ctx)
	var list samples
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for pause.For(ctx, sampleInterval) {
			s := sample{at: time.Now()}
			if w.proxiedDB.QueryRow(ctx, query).Scan(&s.ids) == nil {
				list = append(list, s)
			}
		}
	})

	return func() samples {
		cancel()
		sampler.Wait()
		return list
	}
}

// countStranded records the messages in flight to a broker that is about to be
// retired. Published messages have no broker in the database yet, so all count.
func (w *world) countStranded(ctx context.Context, broker string) error {
	var n int64
	err := w.active.awaitRecovery(ctx, operateTimeout, func() error {
		return w.db.QueryRow(ctx, `SELECT (SELECT count(*) FROM txsvc.published)
			+ (SELECT count(*) FROM txsvc.current WHERE delivery = 'pending' AND broker = $1)`, broker).Scan(&n)
	})

	w.stranded.Add(n)
	return err
}
