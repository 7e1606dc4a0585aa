package rocketmq

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/txsvc/txsvc/internal/rocketmq/remoting"
	"github.com/txsvc/txsvc/internal/txn"
)

// This file reads the messages that consumer groups have given up. An orderly consumer
// sends such a message to any broker, so each search asks all of them.

// DeadLetters returns the dead letters of the groups that read a topic for which
// isWanted holds. It returns when ctx ends.
func (ix *Index) DeadLetters(ctx context.Context, isWanted func(topic string) bool) txn.DeadLetters {
	groups, brokers, err := ix.findDeadLetterTopics(ctx)
	if err != nil {
		return txn.DeadLetters{Detail: "the name servers do not list their topics"}
	}

	var mu sync.Mutex
	all := make([]txn.GroupDeadLetters, len(groups))
	details := make([]string, len(brokers))

	var wg sync.WaitGroup
	for b, broker := range brokers {
		wg.Go(func() {
			var reads errgroup.Group
			reads.SetLimit(maxConcurrentOffsetReads)
			for g, group := range groups {
				reads.Go(func() error {
					topics, queues, err := ix.readDeadLetters(ctx, broker, group)

					mu.Lock()
					defer mu.Unlock()
					all[g].Group = group
					addDeadLetters(&all[g], slices.DeleteFunc(topics, func(t string) bool { return !isWanted(t) }), queues)

					return err
				})
			}
			details[b] = describeReadError(broker, "the dead letters of all groups", reads.Wait())
		})
	}
	wg.Wait()

	all = slices.DeleteFunc(all, func(g txn.GroupDeadLetters) bool { return g.Count == 0 || len(g.Topics) == 0 })
	return txn.DeadLetters{Groups: all, Detail: cmp.Or(details...)}
}

// findDeadLetterTopics returns the groups that have a dead-letter topic, and the
// brokers that may have it.
func (ix *Index) findDeadLetterTopics(ctx context.Context) (groups, brokers []string, err error) {
	groups, err = ix.remote.Reader().GroupsWithDeadLetters(ctx)
	if err != nil || len(groups) == 0 {
		return nil, nil, err
	}

	brokers, err = ix.remote.Masters(ctx)
	return groups, brokers, err
}

// readDeadLetters returns the topics that the group reads at the broker, and its
// dead-letter queues there.
func (ix *Index) readDeadLetters(ctx context.Context, broker, group string) ([]string, []remoting.QueueStats, error) {
	topics, err := ix.remote.Reader().TopicsOfGroup(ctx, broker, group)
	if err != nil {
		return nil, nil, err
	}

	queues, err := ix.remote.Reader().TopicStats(ctx, broker, remoting.DeadLetterPrefix+group)
	return topics, queues, err
}

func addDeadLetters(to *txn.GroupDeadLetters, topics []string, queues []remoting.QueueStats) {
	to.Topics = append(to.Topics, topics...)
	slices.Sort(to.Topics)
	to.Topics = slices.Compact(to.Topics)

	for _, q := range queues {
		to.Count += q.End - q.First
		if at := time.UnixMilli(q.LastStoredAt); at.After(to.NewestAt) {
			to.NewestAt = at.UTC()
		}
	}
}

// findGivenUp returns the value of txn.Consumption.GaveUp. A dead letter keeps the id
// of its message.
func (ix *Index) findGivenUp(ctx context.Context, groups []txn.GroupOffset, uniqKey string) map[string]bool {
	withTopic, brokers, err := ix.findDeadLetterTopics(ctx)
	if err != nil {
		return nil
	}

	gaveUp := make(map[string]bool, len(groups))
	for _, g := range groups {
		if !slices.Contains(withTopic, g.Group) {
			gaveUp[g.Group] = false
			continue
		}

		isFound, err := ix.isDeadLetter(ctx, brokers, g.Group, uniqKey)
		if isFound || err == nil {
			gaveUp[g.Group] = isFound
		}
	}

	return gaveUp
}

// isDeadLetter reports whether a broker has the message among the group's dead letters.
func (ix *Index) isDeadLetter(ctx context.Context, brokers []string, group, uniqKey string) (bool, error) {
	isFound := make([]bool, len(brokers))

	var queries errgroup.Group
	for i, broker := range brokers {
		queries.Go(func() error {
			found, err := ix.remote.Reader().QueryByUniqKey(
				ctx, broker, remoting.DeadLetterPrefix+group, uniqKey, time.Time{}, time.Time{})
			isFound[i] = len(found) > 0
			return err
		})
	}
	err := queries.Wait()

	return slices.Contains(isFound, true), err
}
