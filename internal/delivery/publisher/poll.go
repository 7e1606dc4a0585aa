package publisher

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/delivery/worker"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/pause"
)

// pollResult is what one poll has found.
type pollResult struct {
	hasMessages bool // some topic has messages, which any process may be sending
	hasLeader   bool // the leader is sending; see modeStandby
	isAnnounced bool // the poll had a notification
	sent        int  // messages of this poll's round
}

// poll is the search of the publisher's poller. It starts a round for the topics
// that have messages. One poll costs about 0.1 ms of CPU time.
func (pub *Publisher) poll(ctx context.Context, isWoken bool) (next worker.State, due time.Duration) {
	found, err := pub.sendWaiting(ctx, isWoken)
	if err != nil {
		pub.log.DebugContext(ctx, "failed to poll for published messages", "error", err)
		return worker.Quiet, pause.Forever
	}

	if found.hasMessages {
		pub.lastFound.Store(time.Now().UnixNano())
	}
	pub.followTraffic(ctx, found)

	next = pub.traffic.state(found, pub.idleTime())
	if found.sent == 0 || next != worker.Active {
		return next, pause.Forever
	}

	pause.For(ctx, worker.GatherPause(found.sent))
	return next, 0
}

func (pub *Publisher) sendWaiting(ctx context.Context, isWoken bool) (pollResult, error) {
	free := pub.freeTopics()
	if len(free) == 0 {
		return pollResult{hasMessages: true, isAnnounced: isWoken}, nil
	}

	waiting, err := pub.store.WaitingTopics(ctx, free)
	if err != nil {
		return pollResult{}, err
	}

	sent := pub.startRound(ctx, waiting.Topics)

	return pollResult{
		hasMessages: len(waiting.Topics) > 0 || waiting.IsSending || len(free) < len(pub.names),
		hasLeader:   waiting.HasLeader,
		isAnnounced: isWoken || pub.poller.IsWoken(), // a poll can be faster than the notification
		sent:        sent,
	}, nil
}

// freeTopics returns the topics that this process is not sending.
func (pub *Publisher) freeTopics() []string {
	busy := pub.scheduler.Running(pub)

	return slices.DeleteFunc(slices.Clone(pub.names), func(topic string) bool {
		_, isShared := pub.sharing.Load(topic)
		return isShared || busy[txn.Group{Topic: topic}]
	})
}

// followTraffic moves to the next mode, and switches the notifications with it.
func (pub *Publisher) followTraffic(ctx context.Context, found pollResult) {
	before := pub.traffic.mode

	switch pub.traffic.observe(found) {
	case turnOn:
		isOn, err := pub.store.NotifyOn(ctx, pub.names)
		if err != nil {
			pub.log.DebugContext(ctx, "failed to turn notifications on", "error", err)
		}
		if isOn {
			pub.traffic.enter(modeListening)
		}
	case turnOff:
		if err := pub.store.NotifyOff(ctx, pub.names); err != nil {
			pub.log.DebugContext(ctx, "failed to turn notifications off", "error", err)
		}
	case keep:
	}

	if pub.traffic.mode != before {
		pub.mode.Store(int32(pub.traffic.mode))
		pub.scheduledPoller.Wake()
	}
}

// idleTime returns the time since a poll last found messages.
func (pub *Publisher) idleTime() time.Duration { return time.Since(time.Unix(0, pub.lastFound.Load())) }
