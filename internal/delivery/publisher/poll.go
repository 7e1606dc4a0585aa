package publisher

import (
	"context"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// These are the pauses between two polls of the table. One poll costs about
// 0.1 ms of CPU time.
const (
	// hotPollInterval applies for a second after a round. From then on,
	// Timing.PublishedPollInterval applies until notifyAfter.
	hotPollInterval     = 2 * time.Millisecond
	backlogPollInterval = 20 * time.Millisecond // while only backlogs are sent
	// After notifyAfter if publishers send no notifications, and after an error.
	slowPollInterval = 250 * time.Millisecond
	// idlePollInterval applies while publishers send notifications. It finds the
	// messages of transactions that have published before that.
	idlePollInterval = 2 * time.Second
)

// Polls cost the same however few messages come. Notifications cost nothing in
// between, but PostgreSQL lets only one notifying transaction commit at a time.
// So publishers send notifications unless the traffic is dense.
const (
	// Traffic is dense beyond this number of rounds per second, or when messages
	// wait for maxSparseWait without a break.
	maxSparseRounds = 10
	maxSparseWait   = time.Second
	// notifyAfter is how long the publisher goes on polling after dense traffic,
	// or after a message that came without a notification.
	notifyAfter = 10 * time.Second
	// Transactions that have published before the notifications began may still
	// commit, so the pauses only grow by this factor.
	pauseGrowth = 4
)

// standbyTime is how long a replica polls slowly after it has seen the leader send.
// The leader is one of the replicas with the same topics. It only saves the others
// their polls: any replica sends the messages that it finds.
const standbyTime = time.Second

// polling is the state of the publisher's polls. Only poll uses it.
type polling struct {
	sparse        *rate.Limiter // allows the rounds of sparse traffic
	busySince     time.Time     // zero: the last poll has found no message
	lastRound     time.Time     // when a round last had messages
	notifiedSince time.Time     // zero: the publisher does not rely on notifications
	turnOnAt      time.Time     // notifications are not turned on before this time
	turnedOffAt   time.Time
	announcedAt   time.Time // when a poll last had a notification
}

// pollResult is what one poll has found.
type pollResult struct {
	busy      bool // some topic has messages, which any process may be sending
	sent      int  // messages of this poll's round
	announced bool // the poll had a notification
	hasLeader bool // see standbyTime
}

// poll sends the messages of the topics that have any, and returns the pause
// before the next poll.
func (pub *Publisher) poll(ctx context.Context) time.Duration {
	pause.Wake(pub.polled)

	found, err := pub.sendWaiting(ctx)
	if err != nil {
		pub.log.DebugContext(ctx, "failed to poll for published messages", "error", err)
		return slowPollInterval
	}

	if found.announced {
		pub.polling.announcedAt = time.Now()
	}
	if found.hasLeader {
		pub.followLeader()
	}
	if pub.isOnStandby() {
		return max(pub.pollInterval(false), slowPollInterval)
	}

	pub.switchNotifications(ctx, found)

	return max(pub.pollInterval(found.busy), worker.GatherPause(found.sent))
}

// followLeader begins or prolongs the standby, in which the leader switches the
// notifications.
func (pub *Publisher) followLeader() {
	p := &pub.polling
	now := time.Now()

	pub.leaderSeenAt.Store(now.UnixNano())
	pub.lastTaken.Store(now.UnixNano())
	p.busySince = time.Time{}

	// The leader has turned them off, and this replica must not undo that.
	if now.Sub(p.announcedAt) > standbyTime {
		p.notifiedSince = time.Time{}
		p.turnOnAt = now.Add(notifyAfter)
	}
}

func (pub *Publisher) isOnStandby() bool {
	return time.Since(time.Unix(0, pub.leaderSeenAt.Load())) < standbyTime
}

func (pub *Publisher) sendWaiting(ctx context.Context) (pollResult, error) {
	announced := pub.announced.Swap(false)

	resting := pub.restingTopics()
	if len(resting) == 0 {
		return pollResult{busy: true, announced: announced}, nil
	}

	waiting, err := pub.store.WaitingTopics(ctx, resting)
	if err != nil {
		return pollResult{}, err
	}

	sent := pub.startRound(ctx, waiting.Topics)
	if sent > 0 {
		pub.polling.lastRound = time.Now()
	}

	return pollResult{
		busy:      len(waiting.Topics) > 0 || waiting.IsSending || len(resting) < len(pub.names),
		sent:      sent,
		hasLeader: waiting.HasLeader,
		announced: announced || pub.announced.Load(), // a poll can be faster than the notification
	}, nil
}

// restingTopics returns the topics that this process is not sending. A topic with
// its own batches finds its own messages.
func (pub *Publisher) restingTopics() []string {
	sending := make(map[string]bool)
	for g := range pub.scheduler.Running(pub) {
		sending[g.Topic] = true
	}
	for topic := range pub.inRounds.Range {
		sending[topic.(string)] = true //nolint:forcetypeassert // the map holds nothing else
	}

	if len(sending) == 0 {
		return pub.names
	}
	return slices.DeleteFunc(slices.Clone(pub.names), func(topic string) bool { return sending[topic] })
}

// switchNotifications turns notifications on or off, to fit the recent traffic.
func (pub *Publisher) switchNotifications(ctx context.Context, found pollResult) {
	p := &pub.polling
	now := time.Now()

	if !found.busy {
		p.busySince = time.Time{}
		if p.notifiedSince.IsZero() && !now.Before(p.turnOnAt) {
			pub.turnNotificationsOn(ctx)
		}
		return
	}

	isFirst := p.busySince.IsZero()
	if isFirst {
		p.busySince = now
		pub.lastTaken.Store(now.UnixNano())
	}

	hasArrived := isFirst || found.sent > 0
	isDense := hasArrived && !p.sparse.Allow() || now.Sub(p.busySince) > maxSparseWait
	wasMissed := isFirst && !found.announced && !p.notifiedSince.IsZero()
	if isDense || wasMissed {
		p.notifiedSince = time.Time{}
		p.turnOnAt = now.Add(notifyAfter)
	}

	// This is repeated, because another process may have turned them on again.
	if isDense && now.Sub(p.turnedOffAt) > maxSparseWait {
		p.turnedOffAt = now
		if err := pub.store.NotifyOff(ctx, pub.names); err != nil {
			pub.log.DebugContext(ctx, "failed to turn notifications off", "error", err)
		}
	}
}

func (pub *Publisher) turnNotificationsOn(ctx context.Context) {
	p := &pub.polling
	p.turnOnAt = time.Now().Add(notifyAfter)

	notified, err := pub.store.NotifyOn(ctx, pub.names)
	if err != nil {
		pub.log.DebugContext(ctx, "failed to turn notifications on", "error", err)
	}
	if notified {
		p.notifiedSince = time.Now()
	}
}

// pollInterval returns the pause that fits the recent traffic. busy says whether
// any topic has messages.
func (pub *Publisher) pollInterval(busy bool) time.Duration {
	p := &pub.polling

	switch {
	case !busy && !p.notifiedSince.IsZero():
		return min(max(pauseGrowth*time.Since(p.notifiedSince), pub.timing.PublishedPollInterval), idlePollInterval)
	case !busy && pub.idleTime() > notifyAfter:
		return slowPollInterval
	case time.Since(p.lastRound) < time.Second:
		return hotPollInterval
	case pub.backlogs.Load() > 0:
		return backlogPollInterval
	}

	return pub.timing.PublishedPollInterval
}

// idleTime returns the time since messages were last found or taken.
func (pub *Publisher) idleTime() time.Duration { return time.Since(time.Unix(0, pub.lastTaken.Load())) }
