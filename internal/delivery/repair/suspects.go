package repair

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file picks the topics whose queues are worth a look. Without a loss, topics
// cost the broker a few requests each, however many queues they have.

// ownTopics returns the topics that have queues on the broker.
func (p *repair) ownTopics() []string {
	var topics []string
	for _, queue := range p.allQueues() {
		topics = append(topics, queue.topic)
	}

	return slices.Compact(topics)
}

// hasGroups reports whether the broker knows a consumer group of any topic of
// the service.
func (p *repair) hasGroups(ctx context.Context) (bool, error) {
	var found atomic.Bool
	_, err := gather(ctx, p.ownTopics(), func(ctx context.Context, topic string) ([]struct{}, error) {
		if found.Load() {
			return nil, nil
		}

		groups, err := p.reconciler.ports.Consumers.TopicGroups(ctx, topic, p.known.Name)
		if groups.Exist {
			found.Store(true)
		}
		return nil, err
	})

	return found.Load(), err
}

// suspects returns all queues of the topics that may have lost messages.
//
// No row shows the loss of an unconfirmed message, or of another producer's, but
// consumers may have passed its offset. Such a topic is a suspect only if it has
// groups, and if the broker seems to have lost other messages.
func (p *repair) suspects(ctx context.Context, losses []txn.Loss, pending []txn.PendingQueue) ([]topicQueue, error) {
	queues := p.allQueues()
	isSuspect := make(map[string]bool)

	for _, queue := range queues {
		last := findNewest(losses, queue)
		if p.hasLost(queue, pendingIn(pending, queue)) || last != nil && last.State == txn.TruncationHeld {
			isSuspect[queue.topic] = true
		}
	}

	others := slices.DeleteFunc(p.ownTopics(), func(topic string) bool { return isSuspect[topic] })
	consumed, err := p.consumedTopics(ctx, others)
	if err != nil {
		return nil, err
	}
	for _, topic := range consumed {
		if topic.MayBeAhead {
			isSuspect[topic.name] = true
		}
	}
	if len(isSuspect) == 0 {
		return nil, nil
	}

	hiding, err := gather(ctx, consumed, func(ctx context.Context, topic consumedTopic) ([]string, error) {
		ofTopic := slices.DeleteFunc(slices.Clone(queues), func(q topicQueue) bool { return q.topic != topic.name })
		if found, err := p.mayHideLoss(ctx, ofTopic, pending); !found {
			return nil, err
		}
		return []string{topic.name}, nil
	})
	if err != nil {
		return nil, err
	}
	for _, topic := range hiding {
		isSuspect[topic] = true
	}

	return slices.DeleteFunc(queues, func(queue topicQueue) bool { return !isSuspect[queue.topic] }), nil
}

// consumedTopic is a topic that has consumer groups.
type consumedTopic struct {
	txn.TopicGroups
	name string
}

func (p *repair) consumedTopics(ctx context.Context, topics []string) ([]consumedTopic, error) {
	return gather(ctx, topics, func(ctx context.Context, topic string) ([]consumedTopic, error) {
		groups, err := p.reconciler.ports.Consumers.TopicGroups(ctx, topic, p.known.Name)
		if !groups.Exist {
			return nil, err
		}
		return []consumedTopic{{groups, topic}}, err
	})
}

// mayHideLoss reports whether one of the queues has unconfirmed messages, or another
// producer.
func (p *repair) mayHideLoss(ctx context.Context, queues []topicQueue, pending []txn.PendingQueue) (bool, error) {
	for _, queue := range queues {
		if pendingIn(pending, queue).InDoubt {
			return true, nil
		}

		shared, err := p.endsWithOthers(ctx, queue)
		if reason := txn.ReasonOf(err); reason == txn.ReasonNoQueue || reason == txn.ReasonWithheld {
			continue
		}
		if shared || err != nil {
			return err == nil, err
		}
	}

	return false, nil
}

// endsWithOthers reports whether another producer has sent one of the queue's last messages.
func (p *repair) endsWithOthers(ctx context.Context, queue topicQueue) (found bool, err error) {
	logs := p.reconciler.ports.Logs
	end, err := logs.Offset(ctx, queue.topic, queue.Queue, time.Time{})
	if err != nil {
		return false, err
	}

	err = logs.Read(ctx, queue.topic, queue.Queue, max(end-sampleSize, 0), end, func(m txn.Queued) {
		found = found || !m.Own
	})

	return found, err
}
