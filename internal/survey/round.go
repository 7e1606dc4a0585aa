package survey

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"
)

// round reads one broker once. It makes two calls for each group, and asks about at
// most maxTopicCalls topics in each other step. Only new topics are all listed at once.
type round struct {
	*Survey
	view     *brokerView
	isSilent atomic.Bool // a call got no answer
}

// subscription is one topic of one group.
type subscription struct {
	group, topic string
	*topicView
}

func (r *round) run(ctx context.Context) {
	forEach(r.dueTopics(), func(topic string) { r.listGroups(ctx, topic) })
	forEach(r.listedGroups(), func(group string) { r.readGroup(ctx, group) })

	withoutOffset := r.dueSubscriptions(
		func(t *topicView) bool { return t.lacksOffset }, func(s subscription) time.Time { return s.readAt })
	forEach(withoutOffset, func(s subscription) { r.readTopic(ctx, s) })

	withoutAge := r.dueSubscriptions((*topicView).wantsAges, func(s subscription) time.Time { return s.agedAt })
	forEach(withoutAge, func(s subscription) { r.readAges(ctx, s) })

	r.mu.Lock()
	defer r.mu.Unlock()

	r.view.isBusy = false
	r.view.isRead = true
	r.view.isSilent = r.isSilent.Load()
}

// store calls do under the mutex, unless the broker has not answered. The last readings
// then stay, so that an alert does not end because of a slow broker.
func (r *round) store(err error, do func(refusal string, now time.Time)) {
	r.mu.Lock()
	defer r.mu.Unlock()

	refusal := refusalOf(err)
	if err != nil && refusal == "" {
		r.isSilent.Store(true)
		r.view.isSilent = true
		return
	}

	do(refusal, time.Now())
}

// dueTopics returns the new topics, and those of the others whose turn it is.
func (r *round) dueTopics() []string {
	r.mu.Lock()
	defer r.mu.Unlock()

	fresh := 0
	for _, l := range r.view.topics {
		if l.readAt.IsZero() {
			fresh++
		}
	}

	return longestWaiting(slices.Collect(maps.Keys(r.view.topics)), max(fresh, maxTopicCalls),
		func(topic string) time.Time { return r.view.topics[topic].readAt })
}

func (r *round) listGroups(ctx context.Context, topic string) {
	if r.isSilent.Load() { // each further topic would wait for its timeout
		return
	}

	groups, err := r.brokers.Groups(ctx, r.view.name, topic)
	r.store(err, func(refusal string, now time.Time) {
		if l := r.view.topics[topic]; l != nil {
			*l = listing{groups: groups, refusal: refusal, readAt: now}
		}
	})
}

// listedGroups returns the groups of all topics, and forgets the others.
func (r *round) listedGroups() []string {
	r.mu.Lock()
	defer r.mu.Unlock()

	isListed := make(map[string]bool)
	for _, l := range r.view.topics {
		for _, group := range l.groups {
			isListed[group] = true
		}
	}

	maps.DeleteFunc(r.view.groups, func(group string, _ *groupView) bool { return !isListed[group] })
	return slices.Collect(maps.Keys(isListed))
}

func (r *round) readGroup(ctx context.Context, name string) {
	members, err := r.brokers.Members(ctx, r.view.name, name)

	var positions []Position
	if err == nil && !members.Broadcasting {
		positions, err = r.brokers.Positions(ctx, r.view.name, name, "")
	}

	byTopic := make(map[string][]Position)
	for _, p := range positions {
		byTopic[p.Topic] = append(byTopic[p.Topic], p)
	}

	r.store(err, func(refusal string, now time.Time) {
		group := &groupView{members: members, refusal: refusal, topics: make(map[string]*topicView)}
		last := r.view.groups[name]
		r.view.groups[name] = group
		if refusal != "" || members.Broadcasting {
			return
		}

		// A consumer that is stuck at the first message may never have stored an offset.
		for _, topic := range slices.Concat(slices.Collect(maps.Keys(byTopic)), members.Topics, r.replayTopics(name)) {
			if _, isWatched := r.view.source(name, topic); !isWatched || group.topics[topic] != nil {
				continue
			}

			t := &topicView{}
			if last != nil && last.topics[topic] != nil {
				t = last.topics[topic]
			}
			group.topics[topic] = t

			t.lacksOffset = byTopic[topic] == nil
			t.isForReplay = t.lacksOffset && !slices.Contains(members.Topics, topic)
			if !t.lacksOffset {
				t.update(byTopic[topic], now)
			}
		}
	})
}

// dueSubscriptions returns those of the wanted subscriptions whose turn it is.
func (r *round) dueSubscriptions(isWanted func(*topicView) bool, lastTurn func(subscription) time.Time) []subscription {
	r.mu.Lock()
	defer r.mu.Unlock()

	var wanted []subscription
	for name, group := range r.view.groups {
		for topic, t := range group.topics {
			if isWanted(t) {
				wanted = append(wanted, subscription{name, topic, t})
			}
		}
	}

	return longestWaiting(wanted, maxTopicCalls, lastTurn)
}

func (r *round) readTopic(ctx context.Context, s subscription) {
	if r.isSilent.Load() {
		return
	}

	read := r.brokers.Positions
	if s.isForReplay {
		read = r.brokers.RetryPositions
	}

	positions, err := read(ctx, r.view.name, s.group, s.topic)
	r.store(err, func(_ string, now time.Time) { s.update(positions, now) })
}

// readAges ignores a refusal, because the readings themselves give an estimate. Access
// control takes a POP group's retry topic for another group, on which nobody has rights.
func (r *round) readAges(ctx context.Context, s subscription) {
	if r.isSilent.Load() {
		return
	}

	unread, err := r.brokers.Unread(ctx, r.view.name, s.group, s.topic)
	r.store(err, func(_ string, now time.Time) { s.setAges(unread, now) })
}
