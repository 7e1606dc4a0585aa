package postgres

import "time"

// Durations that affect neither safety nor the time of a request. All others are in txn.Timing.
const (
	// listenCheck is how long a LISTEN connection may go without a notification before the service pings it.
	listenCheck = 30 * time.Second
	listenRetry = time.Second
)
