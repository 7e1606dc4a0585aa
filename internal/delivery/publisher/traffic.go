package publisher

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/worker"
)

// mode says how a replica learns of published messages. Polls cost the same however
// few messages come. Notifications cost nothing in between, but PostgreSQL lets only
// one notifying transaction commit at a time. So publishers send notifications
// unless the traffic is dense.
type mode int32

const (
	// modePolling begins with dense traffic, or with a message that came without a
	// notification. It lasts for pollingTime, and for ever if notifications do not
	// work, as behind a pooler.
	modePolling mode = iota
	// modeListening relies on notifications.
	modeListening
	// modeStandby leaves the polling to the leader: one of the replicas with the same
	// topics. Any replica sends the messages that it finds, so no promise depends on
	// the leader.
	modeStandby
)

const (
	// maxSparseRate is the number of arrivals per second beyond which traffic is dense.
	maxSparseRate = 10
	pollingTime   = 10 * time.Second
	// handoverTime is how long a replica stays on standby after it has seen the leader.
	// It is also how long a replica stays awake after notifications were turned on, because
	// transactions that have published before that may still commit.
	handoverTime = time.Second
)

// notifications says what has to happen to the notifications.
type notifications int

const (
	keep notifications = iota
	turnOn
	turnOff
)

// traffic is the state machine of the modes. Only one goroutine may use it.
type traffic struct {
	mode        mode
	since       time.Time // when the mode was last entered
	hadMessages bool      // at the previous poll

	arrivals  *rate.Limiter // allows those of sparse traffic
	switchOff *rate.Limiter
}

// newTraffic returns a state whose first poll without messages turns notifications on.
func newTraffic() *traffic {
	return &traffic{
		arrivals:  rate.NewLimiter(maxSparseRate, 2*maxSparseRate),
		switchOff: rate.NewLimiter(rate.Every(handoverTime), 1),
	}
}

func (t *traffic) enter(m mode) {
	t.mode = m
	t.since = time.Now()
}

// observe moves to the mode that follows a poll. After turnOn, the caller enters
// modeListening if notifications work.
func (t *traffic) observe(found pollResult) notifications {
	isFirst := found.hasMessages && !t.hadMessages
	t.hadMessages = found.hasMessages

	hasArrived := isFirst || found.sent > 0 || found.hasMessages && found.isAnnounced
	isDense := hasArrived && !t.arrivals.Allow()
	wasMissed := t.mode == modeListening && isFirst && !found.isAnnounced

	switch {
	case t.mode == modeListening && !isDense && !wasMissed:
	case found.hasLeader:
		t.enter(modeStandby)
	case t.mode == modeStandby && time.Since(t.since) < handoverTime:
	case isDense:
		t.enter(modePolling)

		// This is repeated, because another replica may have turned them on again.
		if t.switchOff.Allow() {
			return turnOff
		}
	case t.mode != modePolling:
		t.enter(modePolling)
	case !found.hasMessages && time.Since(t.since) >= pollingTime:
		t.enter(modePolling)
		return turnOn
	}

	return keep
}

// state returns how soon the next poll is needed. idleTime is the time since a poll
// last found messages.
func (t *traffic) state(found pollResult, idleTime time.Duration) worker.State {
	switch {
	case t.mode == modeStandby || found.hasLeader:
		return worker.Quiet
	case t.mode == modePolling && idleTime > pollingTime:
		return worker.Quiet
	case t.mode == modePolling || found.hasMessages:
		return worker.Active
	case time.Since(t.since) < handoverTime:
		return worker.Quiet
	default:
		return worker.Asleep
	}
}
