package repair

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/txsvc/txsvc/internal/txn"
)

// This file picks the topics whose queues are worth a look. All other topics cost
// the broker a few requests each, however many queues they have.

// ownTopics returns the topics that have queues on the broker.
func (p *repair) ownTopics() []string {
	var topics []string
	for _, queue := range p.allPlaces() {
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

// suspects returns all queues of the topics that may have lost messages. An
// unconfirmed message makes its topic a suspect only if the broker seems to have
// lost other messages, because most restarts leave some messages unconfirmed.
func (p *repair) suspects(ctx context.Context, losses []txn.Loss, unsettled []txn.Unsettled) ([]place, error) {
	places := p.allPlaces()
	isSuspect := make(map[string]bool)

	for _, queue := range places {
		last := newestCut(losses, &txn.Cut{Topic: queue.topic, Queue: queue.Queue})
		if p.hasLost(queue, unsettledIn(unsettled, queue)) || last != nil && last.Held {
			isSuspect[queue.topic] = true
		}
	}

	others := slices.DeleteFunc(p.ownTopics(), func(topic string) bool { return isSuspect[topic] })
	ahead, err := p.withGroupsAhead(ctx, others)
	if err != nil {
		return nil, err
	}
	for _, topic := range ahead {
		isSuspect[topic] = true
	}
	if len(isSuspect) == 0 {
		return nil, nil
	}

	for _, queue := range places {
		if unsettledIn(unsettled, queue).InDoubt {
			isSuspect[queue.topic] = true
		}
	}

	return slices.DeleteFunc(places, func(queue place) bool { return !isSuspect[queue.topic] }), nil
}

// withGroupsAhead returns the topics in which a group may be beyond the end of a queue.
func (p *repair) withGroupsAhead(ctx context.Context, topics []string) ([]string, error) {
	return gather(ctx, topics, func(ctx context.Context, topic string) ([]string, error) {
		groups, err := p.reconciler.ports.Consumers.TopicGroups(ctx, topic, p.known.Name)
		if !groups.MayBeAhead {
			return nil, err
		}
		return []string{topic}, err
	})
}
