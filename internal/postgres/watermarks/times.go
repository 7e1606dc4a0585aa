package watermarks

import (
	"encoding/binary"
	"time"
)

const (
	// flushDelay is how long a flush waits after a delivery, so that it covers
	// further deliveries, too.
	flushDelay = 25 * time.Millisecond
	// blockedFlushDelay applies beside an old snapshot. Each flush then leaves a
	// version of the process's row, which all later readers have to pass.
	blockedFlushDelay = time.Second
	// heartbeatInterval is the interval of flushes while a process delivers nothing.
	// They show other processes that it is alive, so the interval is far below
	// a lease.
	heartbeatInterval = 2 * time.Second
	flushRetryDelay   = 250 * time.Millisecond
	// lastFlushTimeout bounds the last flush when the process stops.
	lastFlushTimeout = 5 * time.Second
	// ceilingLead is how far the ceiling lies after its flush. It lasts until the
	// next flush is written, but not much longer, because other processes have
	// to search all rows up to the ceiling if this one dies.
	ceilingLead = heartbeatInterval + 1500*time.Millisecond
	// maxUntrackedHold is how long an attempt without a tracked row holds the
	// watermark back, or is an exception. If the watermark then passes the
	// attempt, its row is explicit.
	maxUntrackedHold = time.Second
	// exceptionAge is the age at which an attempt becomes an exception instead
	// of holding the watermark back. It is chosen to be longer than most
	// attempts take, because each exception costs a row of txsvc.visible.
	exceptionAge  = 200 * time.Millisecond
	maxExceptions = 64 // most exceptions of a process; further old attempts hold the watermark back
	// maxClockStepBack is the largest step back of the clock after which rows
	// are still tracked.
	maxClockStepBack = time.Second
	// producerRetention is how long a process stays in txsvc.producers after its last
	// watermark. Brokers stop sending check-backs about its half messages
	// before that.
	producerRetention = 30 * 24 * time.Hour
	// recheckWindow is how far back rows are handed over when the row of their
	// process is gone. Older rows have outlived a deletion of that row, because
	// a crash would have lost them, too. Their messages would be sent again if
	// the broker no longer has them.
	recheckWindow = time.Minute
	// maxTrackedAttempts bounds the attempts in memory. Beyond it, rows are not
	// tracked.
	maxTrackedAttempts     = 200_000
	maxUnconfirmedCeilings = 1000 // most ceilings of unconfirmed flushes that a process remembers
	handOverBatchSize      = 1000 // rows handed over per statement
	// These bound the pause between two searches for rows of a dead process.
	// The pause grows with the time since the first search.
	minSearchPause     = time.Second
	maxSearchPause     = 10 * time.Minute
	searchPauseDivisor = 8
)

// micros converts a time to PostgreSQL's precision.
func micros(t time.Time) int64 { return t.UnixMicro() }

func fromMicros(us int64) time.Time { return time.UnixMicro(us).UTC() }

// appendTimes appends the time when the message of a row became visible. It
// writes two varints in microseconds: the row's start time, relative to that of
// the previous row (before; 0 for the first row), and the time from there until
// the message was visible.
func appendTimes(b []byte, before, created, visible int64) []byte {
	return binary.AppendVarint(binary.AppendUvarint(b, uint64(created-before)), visible-created)
}

// VisibleAt searches an entry of txsvc.visible for the time when the message of
// a row became visible; zero: it is not in there.
func VisibleAt(times []byte, createdAt time.Time) time.Time {
	at := int64(0)
	for len(times) > 0 {
		step, n := binary.Uvarint(times)
		if n <= 0 {
			break
		}
		took, m := binary.Varint(times[n:])
		if m <= 0 {
			break
		}
		times = times[n+m:]

		at += int64(step)
		if at == micros(createdAt) {
			return fromMicros(at + took)
		}
	}

	return time.Time{}
}
