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
		&t.HeaderWithin, &t.BodyWithin, &t.BeginWithin, &t.HeadWithin, &t.KeyWithin,
		&t.ConnectWithin, &t.ReplyWithin, &t.RefreshWithin, &t.AnswerWithin, &t.AbortWithin,
		&t.LocalWithin, &t.HangWithin, &t.SettleWithin, &t.StatementWithin, &t.ConfirmWrite, &t.PingWithin,
	} {
		*timeout = Timeout
	}

	// Timing.Validate ties these durations to others.
	t.LeaseWithin = t.StatementWithin / 2
	t.AskHold = t.ReplyWithin + 3*t.StatementWithin
	t.SlowAnswer = 2900 * time.Millisecond

	return WithLease(t, t.ArriveWithin, t.BrokerQueue)
}

// WithLease changes the two long parts of the lease, and gives the calls that
// must end within a lease nearly all of it.
func WithLease(t txn.Timing, arriveWithin, brokerQueue time.Duration) txn.Timing {
	t.ArriveWithin = arriveWithin
	t.BrokerQueue = brokerQueue

	t.CallWithin = t.Lease() - t.WriteWithin - t.Slack/4
	t.EndWithin = t.CallWithin
	t.ConfirmWithin = t.CallWithin - t.Slack

	return t
}
