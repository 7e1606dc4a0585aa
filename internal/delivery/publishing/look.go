package publishing

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/txsvc/txsvc/internal/util/pause"
)

// These are the pauses between two polls of the table. One poll costs about 0.1 ms of CPU time.
const (
	lookHot   = 2 * time.Millisecond   // for a second after a message
	lookBusy  = 4 * time.Millisecond   // from then on, until notifyAfter
	lookIdle  = 250 * time.Millisecond // while publishers send notifications
	lookAlone = 20 * time.Millisecond  // while they do not
	// notifyAfter is how long no message may come before publishers are asked for notifications.
	notifyAfter = 10 * time.Second
	// adoptEvery is the pause between two searches for messages of dead processes.
	adoptEvery = time.Second
)

// Run sends messages until ctx is done. It finishes messages under way.
func (s *Sender) Run(ctx context.Context) {
	if len(s.names) == 0 {
		return
	}
	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() { s.runner.Run(ctx) })
	all.Go(func() { s.keepDeclared(ctx) })
	all.Go(func() { s.adopt(ctx) })
	all.Go(func() { s.vacuum(ctx) })
	s.look(ctx)
}

// look finds topics with messages.
func (s *Sender) look(ctx context.Context) {
	asleep, notified := true, false // an earlier process may have left notifications on
	var asked time.Time
	for ctx.Err() == nil {
		resting := slices.DeleteFunc(slices.Clone(s.names), s.runner.IsRunning) // a running topic finds its own messages
		if len(resting) == 0 {
			pause.For(ctx, lookBusy)
			continue
		}
		found, err := s.ports.Store.WaitingTopics(ctx, resting)
		if err != nil {
			s.log.DebugContext(ctx, "looking for published messages", "error", err)
			pause.For(ctx, lookIdle)
			continue
		}
		for _, topic := range found {
			s.runner.Wake(topic)
		}
		idle := time.Since(time.Unix(0, s.worked.Load()))
		busy := len(found) > 0 || len(resting) < len(s.names)
		switch {
		case asleep && busy:
			asleep, notified = false, false
			s.worked.Store(time.Now().UnixNano())
			if err := s.ports.Store.NotifyOff(ctx, s.names); err != nil {
				s.log.DebugContext(ctx, "ending notifications", "error", err)
			}
		case !notified && idle > notifyAfter && time.Since(asked) > notifyAfter && !busy:
			asked = time.Now() // tried again later, because other processes may have been sending
			if notified, err = s.ports.Store.NotifyOn(ctx, s.names); err == nil {
				asleep = true
				continue // look once more, because a message may have come without a notification
			}
		}
		s.wait(ctx, asleep, notified)
	}
}

// wait waits until the next look is due.
func (s *Sender) wait(ctx context.Context, asleep, notified bool) {
	wait := lookBusy
	switch {
	case asleep && notified:
		wait = lookIdle
	case asleep:
		wait = lookAlone
	case time.Since(time.Unix(0, s.worked.Load())) < time.Second:
		wait = lookHot
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-s.woken:
	}
}

// adopt takes over the messages that dead processes were sending.
func (s *Sender) adopt(ctx context.Context) {
	for pause.For(ctx, adoptEvery) {
		adopted, err := s.ports.Store.AdoptPublished(ctx)
		if err != nil {
			s.log.DebugContext(ctx, "looking for published messages that a process was sending that is gone", "error", err)
		}
		if adopted > 0 {
			s.log.InfoContext(ctx, "published messages that a process was sending that is gone are looked for", "messages", adopted)
		}
	}
}

// Topics returns the names of the topics to which messages can be published, sorted.
func (s *Sender) Topics() []string { return slices.Sorted(slices.Values(s.names)) }
