package delivery

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/test/harness/deliverytest"
)

// quiet is a store without work. It logs the searches, and reports what the
// test wants from Idle.
type quiet struct {
	fakePorts
	hasWork     atomic.Bool
	isAway      atomic.Bool
	lastRequest atomic.Int64 // in Unix nanoseconds
}

func (q *quiet) Idle(context.Context) (bool, error) {
	q.Record("idle")
	if q.isAway.Load() {
		return false, deliverytest.ErrAway
	}
	return !q.hasWork.Load(), nil
}

func (q *quiet) Adopt(context.Context) (int64, error) {
	q.Record("adopt")
	return 0, nil
}

// TestSleep: an idle service replaces its searches by one rare query. Any sign of
// work brings the searches back.
func TestSleep(t *testing.T) {
	for name, tc := range map[string]struct {
		event  func(s *Service, q *quiet)
		within time.Duration
	}{
		"a request":                 {func(_ *Service, q *quiet) { q.lastRequest.Store(time.Now().UnixNano()) }, timing.AsleepInterval()},
		"a notification":            {event: func(s *Service, q *quiet) { q.hasWork.Store(true); s.poller.Wake() }},
		"an own row":                {event: func(s *Service, q *quiet) { q.hasWork.Store(true); s.Wake(txn.Waiting{}) }},
		"a row or a silent process": {func(_ *Service, q *quiet) { q.hasWork.Store(true) }, timing.AsleepInterval()},
		"an error":                  {func(_ *Service, q *quiet) { q.isAway.Store(true) }, timing.AsleepInterval()},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := &quiet{fakePorts: fakePorts{world: &world{}}}
				s := setup(q.world, func(p *Ports) {
					p.Store = q
					p.LastRequest = func() time.Time { return time.Unix(0, q.lastRequest.Load()) }
				})
				deliverytest.RunInBackground(t, func(ctx context.Context) { s.poller.Run(ctx, s.poll) })

				// callsIn lets the poller run, and then tries to adopt rows twice.
				callsIn := func(d time.Duration) []string {
					time.Sleep(d)
					synctest.Wait()
					s.adopt(t.Context())
					s.adopt(t.Context())

					return q.Calls()
				}

				callsIn(timing.Lease())
				deliverytest.WantCalls(t, callsIn(4*time.Second), "idle", "idle")

				tc.event(s, q)
				got := slices.DeleteFunc(callsIn(tc.within), func(call string) bool { return call == "idle" })
				deliverytest.WantCalls(t, got, "groups", "adopt", "adopt")
				deliverytest.WantCalls(t, callsIn(2*timing.PollInterval), "groups", "groups", "adopt", "adopt")
			})
		})
	}
}
