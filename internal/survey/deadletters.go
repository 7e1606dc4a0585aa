package survey

import (
	"context"
	"slices"

	"github.com/txsvc/txsvc/internal/deadletters"
)

// DeadLetters counts dead letters; deadletters.Service implements it.
type DeadLetters interface {
	// Count sums up the selected dead letters. When ctx ends, it answers with what it knows.
	Count(ctx context.Context, f deadletters.Filter) (deadletters.Counts, error)
}

// countDeadLetters stores a new count. Without the database, the last count stays.
func (s *Survey) countDeadLetters(ctx context.Context, counter DeadLetters) {
	ctx, cancel := context.WithTimeout(ctx, Interval/2) // a silent broker must not cost the next round
	defer cancel()
	counts, err := counter.Count(ctx, deadletters.Filter{})

	s.mu.Lock()
	defer s.mu.Unlock()

	if err != nil {
		counts = deadletters.Counts{Groups: s.counts.Groups, Detail: "the database does not answer"}
	}
	s.counts = counts
	s.isCounting = false
}

// DeadLetters returns the latest count of all dead letters. The caller must not change it.
func (s *Survey) DeadLetters() deadletters.Counts {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.counts
}

// IsForeign reports whether the brokers have listed the groups of all topics, and the
// group is not among them.
func (s *Survey) IsForeign(group string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, view := range s.views {
		for _, l := range view.topics {
			if l.readAt.IsZero() || l.refusal != "" || slices.Contains(l.groups, group) {
				return false
			}
		}
	}

	return s.isPlaced && len(s.unseen) == 0
}

// IsListed reports whether a broker has listed the group in one of the topics.
func (s *Survey) IsListed(group string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, view := range s.views {
		if view.groups[group] != nil {
			return true
		}
	}
	return false
}

// replayTopics returns the retry topics that may have a replay for the group. The group
// reads only those of its present kind of client. The caller holds the mutex.
func (s *Survey) replayTopics(group string) (topics []string) {
	for _, g := range s.counts.Groups {
		if g.Group != group || g.Open == g.Count {
			continue
		}

		topics = append(topics, retryPrefix+group)
		for _, topic := range g.Topics {
			topics = append(topics, retryPrefix+group+"_"+topic)
		}
	}
	return topics
}

// IsForeignBroker reports whether the brokers of all topics are known, and the broker is
// not among them.
func (s *Survey) IsForeignBroker(broker string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.isPlaced && len(s.unseen) == 0 && s.views[broker] == nil
}
