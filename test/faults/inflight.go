package faults

import (
	"context"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// This file measures the messages in flight at each fault, which are the ceilings
// of the excuses.

const sampleInterval = 500 * time.Millisecond

// sample has the messages in flight behind the proxy at one moment.
type sample struct {
	at      time.Time
	pending int      // committed messages that are not confirmed
	sent    []string // the ids of those that the service has begun to send
}

// samples are sorted by their time.
type samples []sample

// peak returns the highest values in a span of time.
func (list samples) peak(from, until time.Time) (peak sample) {
	for _, s := range list {
		if s.at.Before(from) || s.at.After(until) {
			continue
		}

		peak.pending = max(peak.pending, s.pending)
		if len(s.sent) > len(peak.sent) {
			peak.sent = s.sent
		}
	}
	return peak
}

// sampleProxied takes samples until stop is called. It skips the moments at which
// the database does not answer.
func (w *world) sampleProxied(ctx context.Context) (stop func() samples) {
	const query = `SELECT count(*), array_agg(id) FILTER (WHERE t.delivery = 'tracked' OR t.attempts > 0)
		FROM txsvc.current c JOIN txsvc.transactions t USING (id) WHERE c.delivery = 'pending'`

	ctx, cancel := context.WithCancel(ctx)
	var list samples
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for pause.For(ctx, sampleInterval) {
			s := sample{at: time.Now()}
			if w.proxiedDB.QueryRow(ctx, query).Scan(&s.pending, &s.sent) == nil {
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

// countStranded notes the messages in flight to a broker that is about to be
// retired. Published messages have no broker in the database yet, so all count.
func (w *world) countStranded(ctx context.Context, broker string) error {
	var n int64
	err := retry(ctx, operateTimeout, func() error {
		return w.db.QueryRow(ctx, `SELECT (SELECT count(*) FROM txsvc.published)
			+ (SELECT count(*) FROM txsvc.current WHERE delivery = 'pending' AND broker = $1)`, broker).Scan(&n)
	})

	w.stranded.Add(n)
	return err
}
