package publisher

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// shop is a store whose messages come one by one.
type shop struct {
	notifying

	mu      sync.Mutex
	unsent  []time.Time
	polls   int
	maxWait time.Duration
}

func (s *shop) WaitingTopics(_ context.Context, topics []string) (txn.Poll, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.polls++
	return txn.Poll{Topics: topics[:min(len(s.unsent), 1)]}, nil
}

func (s *shop) TakePublished(_ context.Context, topics []string, limit int, _ func([]txn.Publication)) (txn.Taken, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	var messages []txn.Publication
	for _, at := range s.unsent {
		s.maxWait = max(s.maxWait, time.Since(at))
		messages = append(messages, txn.Publication{Route: txn.Route{Queue: txn.Queue{Broker: "b"}}})
	}
	s.unsent = nil

	return only(topics[0], messages, limit), nil
}

// cost is what some messages have cost.
type cost struct {
	polls, notifications int
	maxWait              time.Duration
}

func (s *shop) publish(pub *Publisher, messages int, interval time.Duration) (got cost) {
	for range messages {
		s.mu.Lock()
		s.unsent = append(s.unsent, time.Now())
		s.mu.Unlock()

		if s.on.Load() {
			got.notifications++
			pub.Wake()
		}
		time.Sleep(interval)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	got.polls = s.polls
	got.maxWait = s.maxWait
	s.polls = 0
	s.maxWait = 0

	return got
}

func TestPollsFollowTheTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(shop)
		pub := newPublisher(new(world), s, Topic{Declared: txn.DeclaredTopic{Name: "a"}})
		schedule(t, pub.scheduler)
		go pub.poller.Run(t.Context(), pub.poll)
		synctest.Wait()

		check := func(name string, got, most cost) {
			t.Helper()
			if got.polls > most.polls || got.notifications > most.notifications || got.maxWait > most.maxWait {
				t.Errorf("%s: got %+v, want at most %+v", name, got, most)
			}
		}
		const sparse = 5 * time.Second
		quiet := cost{polls: 50, notifications: 10}

		check("sparse", s.publish(pub, 10, sparse), quiet)
		check("dense", s.publish(pub, 3000, 10*time.Millisecond),
			cost{polls: 16_000, notifications: 25, maxWait: timing.PublishedPollInterval})
		check("slowing down", s.publish(pub, 3, sparse),
			cost{polls: 3500, notifications: 1, maxWait: timing.PublishedPollInterval})
		check("sparse again", s.publish(pub, 10, sparse), quiet)

		// Another replica has turned the notifications off, and has died.
		s.on.Store(false)
		check("the first missed message", s.publish(pub, 1, sparse), cost{polls: 1500, maxWait: timing.AsleepInterval()})
		check("the next ones", s.publish(pub, 2, sparse), cost{polls: 2500, maxWait: timing.PublishedPollInterval})
		check("sparse at last", s.publish(pub, 10, sparse), quiet)
	})
}

// ledShop is a store in which a leader sends all messages, until it dies.
type ledShop struct {
	shop

	isDead atomic.Bool
}

func (s *ledShop) WaitingTopics(ctx context.Context, topics []string) (txn.Poll, error) {
	poll, err := s.shop.WaitingTopics(ctx, topics)
	if s.isDead.Load() {
		return poll, err
	}
	return txn.Poll{IsSending: true, HasLeader: true}, err
}

func TestStandbyPollsSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(ledShop)
		pub := newPublisher(new(world), s, Topic{Declared: txn.DeclaredTopic{Name: "a"}})
		schedule(t, pub.scheduler)
		go pub.poller.Run(t.Context(), pub.poll)

		time.Sleep(10 * time.Second)
		if got := s.publish(pub, 0, 0).polls; got > 41 {
			t.Errorf("got %d polls in 10 s beside the leader, want at most 41", got)
		}

		s.isDead.Store(true)
		if got := s.publish(pub, 200, 10*time.Millisecond).maxWait; got == 0 || got > timing.PollInterval {
			t.Errorf("after the leader's death: got a wait of %s, want at most %s", got, timing.PollInterval)
		}
		if got := s.publish(pub, 200, 10*time.Millisecond).maxWait; got > timing.PublishedPollInterval {
			t.Errorf("after the standby: got a wait of %s, want at most %s", got, timing.PublishedPollInterval)
		}
	})
}
