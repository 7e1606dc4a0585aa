// Package survey watches the consumer groups of the service's topics in the
// background: how far each is behind, whether it moves, and its open dead letters.
//
// Each replica surveys for itself, and stores nothing. [Survey.Report] answers from
// memory, so it never waits for a broker. As in Burrow, a group is stuck if one queue's
// offset stands still while messages wait there, whatever the size of its lag.
package survey

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/deadletters"
	"github.com/txsvc/txsvc/internal/util/pause"
)

const (
	// Interval is the time between two rounds. Clients store their offsets every 5 s.
	Interval = 15 * time.Second

	// StuckAfter is the stall at which a group counts as stuck. It is longer than a
	// rebalance, which can wait a minute for the lock of a dead orderly consumer. The
	// alert TxsvcConsumerStuck has the same value.
	StuckAfter = 2 * time.Minute

	// AbandonedAfter is how long a group without consumers may leave a topic unread
	// before that no longer counts as a stall.
	AbandonedAfter = 24 * time.Hour

	// maxTopicCalls limits each of a round's three steps that ask a broker about single
	// topics. The remaining topics have their turn in the next rounds.
	maxTopicCalls = 100

	maxConcurrentCalls = 8 // to one broker
)

// Survey has the latest readings. It is safe for concurrent use.
type Survey struct {
	brokers   Brokers
	blindness string // why nothing can be read; empty: brokers are asked
	wake      chan struct{}

	mu       sync.Mutex
	topics   []string
	isPlaced bool                   // the brokers of the current topics have been looked up
	unseen   map[string]string      // by topic: what Brokers.Hosts has said
	views    map[string]*brokerView // by broker

	counter    DeadLetters
	isCounting bool
	counts     deadletters.Counts
}

// New returns a survey without topics. It reads nothing before Run.
func New(brokers Brokers) *Survey {
	return &Survey{
		brokers: brokers,
		wake:    make(chan struct{}, 1),
		views:   make(map[string]*brokerView),
		counts:  deadletters.Counts{Detail: "the dead letters have not been counted yet"},
	}
}

// Blind returns a survey whose reports only give the reason why it cannot see.
func Blind(reason string) *Survey {
	return &Survey{blindness: reason, counts: deadletters.Counts{Detail: reason}}
}

// IsBlind reports whether the survey can never see a group.
func (s *Survey) IsBlind() bool { return s.blindness != "" }

// Follow replaces the topics and the counter of their dead letters, and starts a round.
// The readings of topics that stay are kept.
func (s *Survey) Follow(topics []string, counter DeadLetters) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.topics = topics
	s.counter = counter
	s.isPlaced = false
	pause.Wake(s.wake)
}

// Run surveys until ctx ends. Each broker has rounds of its own, so a slow one delays
// no other, and skips a round while its last one runs.
func (s *Survey) Run(ctx context.Context) {
	if s.blindness != "" {
		return
	}

	var rounds sync.WaitGroup
	defer rounds.Wait()

	select {
	case <-s.wake: // the first round covers this call of Follow
	default:
	}

	pause.Every(ctx, Interval, s.wake, func(ctx context.Context) {
		s.mu.Lock()
		defer s.mu.Unlock()

		s.placeTopics()
		for _, view := range s.views {
			if view.isBusy {
				continue
			}

			view.isBusy = true
			rounds.Go(func() { (&round{Survey: s, view: view}).run(ctx) })
		}

		if counter := s.counter; counter != nil && !s.isCounting {
			s.isCounting = true
			rounds.Go(func() { s.countDeadLetters(ctx, counter) })
		}
	})
}

// placeTopics gives each broker's view its topics, and drops the views of other
// brokers. The caller holds the mutex.
func (s *Survey) placeTopics() {
	hosted := make(map[string]map[string]*listing)
	s.unseen = make(map[string]string)

	for _, topic := range s.topics {
		brokers, unseen := s.brokers.Hosts(topic)
		if unseen != "" {
			s.unseen[topic] = unseen
		}

		for _, broker := range brokers {
			if s.views[broker] == nil {
				s.views[broker] = &brokerView{name: broker, groups: make(map[string]*groupView)}
			}
			if hosted[broker] == nil {
				hosted[broker] = make(map[string]*listing)
			}

			hosted[broker][topic] = s.views[broker].topics[topic]
			if hosted[broker][topic] == nil {
				hosted[broker][topic] = &listing{}
			}
		}
	}

	for broker, view := range s.views {
		view.topics = hosted[broker]
		if view.topics == nil {
			delete(s.views, broker)
		}
	}

	s.isPlaced = true
}

// forEach calls do for several items at a time, and waits for all calls.
func forEach[T any](items []T, do func(T)) {
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentCalls)

	for _, item := range items {
		calls.Go(func() error {
			do(item)
			return nil
		})
	}
	_ = calls.Wait() // no call returns an error
}

// longestWaiting returns the limit items whose last turn is longest ago.
func longestWaiting[T any](items []T, limit int, lastTurn func(T) time.Time) []T {
	slices.SortFunc(items, func(a, b T) int { return lastTurn(a).Compare(lastTurn(b)) })
	return items[:min(limit, len(items))]
}

// refusalOf returns the text of a Refusal, or "" for any other result.
func refusalOf(err error) string {
	refusal, _ := errors.AsType[Refusal](err)
	return string(refusal)
}
