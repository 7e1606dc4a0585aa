package rows

import "time"

// Durations that affect neither safety nor the time of a request. All others are in txn.Timing.
const (
	// markEvery is how long a delivered mark waits for others, to share their statement.
	markEvery = 10 * time.Millisecond
	// markSoon replaces markEvery for marks that other processes may wait for. With no wait at all, most marks of ordered rows
	// would need their own database transaction, which costs PostgreSQL a fifth more for the whole request.
	markSoon  = 3 * time.Millisecond
	markRetry = 500 * time.Millisecond
	// markFinish bounds the last write of marks when the process stops.
	markFinish = 5 * time.Second

	// firstLook is the first pause of AwaitHead between two queries for earlier pending rows. The pause grows to lastLook.
	firstLook = 2 * time.Millisecond
	lastLook  = 20 * time.Millisecond
)
