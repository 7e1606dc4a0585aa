package delivery

import (
	"context"
	"slices"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// These are the pauses between two polls of the table. One poll costs about 0.1 ms of CPU time.
const (
	pollHot   = 2 * time.Millisecond   // for a second after a message
	pollBusy  = 4 * time.Millisecond   // from then on, until notifyAfter
	pollIdle  = 250 * time.Millisecond // while publishers send notifications
	pollAlone = 20 * time.Millisecond  // while they do not
	// notifyAfter is how long no message may come before publishers are asked for notifications.
	notifyAfter = 10 * time.Second
)

// polling is the state of the publisher's polls. Only poll uses it.
type polling struct {
	asleep   bool      // no message has come for notifyAfter
	notified bool      // publishers send notifications
	asked    time.Time // when they were last asked to
}

// poll wakes the topics that have messages, and returns the pause before the next poll.
func (s *publisher) poll(ctx context.Context) time.Duration {
	running := s.scheduler.running(s) // a running topic finds its own messages
	resting := slices.DeleteFunc(slices.Clone(s.names), func(topic string) bool { return running[txn.Group{Topic: topic}] })
	if len(resting) == 0 {
		return pollBusy
	}
	waiting, err := s.Published.WaitingTopics(ctx, resting)
	if err != nil {
		s.log.DebugContext(ctx, "looking for published messages", "error", err)
		return pollIdle
	}
	for _, topic := range waiting {
		s.scheduler.wake(s, txn.Group{Topic: topic})
	}
	p, busy := &s.polling, len(waiting)+len(running) > 0
	switch {
	case p.asleep && busy:
		p.asleep, p.notified = false, false
		s.worked.Store(time.Now().UnixNano())
		if err := s.Published.NotifyOff(ctx, s.names); err != nil {
			s.log.DebugContext(ctx, "ending notifications", "error", err)
		}
	case !p.notified && !busy && s.idle() > notifyAfter && time.Since(p.asked) > notifyAfter:
		p.asked = time.Now() // tried again later, because other processes may have been sending
		if p.notified, err = s.Published.NotifyOn(ctx, s.names); err == nil {
			p.asleep = true
			return 0 // a message may have come without a notification
		}
	}
	switch {
	case p.asleep && p.notified:
		return pollIdle
	case p.asleep:
		return pollAlone
	case s.idle() < time.Second:
		return pollHot
	}
	return pollBusy
}

// idle returns the time since messages were last taken.
func (s *publisher) idle() time.Duration { return time.Since(time.Unix(0, s.worked.Load())) }
