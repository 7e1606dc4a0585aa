// Package patient has the timeouts for tests that are not about a timeout. With
// them, a slow machine makes a test slower instead of failing it.
//
// A test that waits for a timeout uses txn.DefaultTiming, or shortens the one
// field that it is about.
package patient

import (
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// Timeout is the time for one call to a healthy server.
const Timeout = time.Minute

// Timing returns the product's timing with long timeouts. Intervals, pauses and
// the lease stay as they are, because tests wait for them to pass.
func Timing() txn.Timing {
	t := txn.DefaultTiming()

	for _, timeout := range []*time.Duration{
		&t.HeaderTimeout, &t.BodyTimeout, &t.AdmissionTimeout, &t.KeyHeadTimeout, &t.ShardKeyTimeout,
		&t.ConnectTimeout, &t.ReplyTimeout, &t.RefreshTimeout, &t.SendTimeout, &t.RollbackTimeout,
		&t.LocalTimeout, &t.HangGrace, &t.OutcomeTimeout, &t.StatementTimeout, &t.ConfirmWriteTimeout, &t.PingTimeout,
		&t.FallbackAfter, &t.PaceMargin, &t.CountsTimeout,
	} {
		*timeout = Timeout
	}

	// Timing.Validate ties these durations to others.
	t.LeaseUpdateTimeout = t.StatementTimeout / 2
	t.AskLease = t.ReplyTimeout + 3*t.StatementTimeout
	t.ShortTimeout = 2900 * time.Millisecond

	return WithLease(t, t.ArrivalTimeout, t.BrokerQueueTimeout)
}

// WithLease changes the two long parts of the lease, and gives the calls that
// must end within a lease nearly all of it.
func WithLease(t txn.Timing, arriveWithin, brokerQueue time.Duration) txn.Timing {
	t.ArrivalTimeout = arriveWithin
	t.BrokerQueueTimeout = brokerQueue

	t.CallTimeout = t.Lease() - t.WriteTimeout - t.Slack/4
	t.EndTimeout = t.CallTimeout
	t.ConfirmTimeout = t.CallTimeout - t.Slack

	return t
}
