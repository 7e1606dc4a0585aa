package survey

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Report has the latest readings of the groups' offsets.
type Report struct {
	Groups []Group // sorted by name
	Detail string  // for users: what cannot be seen; empty: the report is complete
}

// State sums up how a group is doing.
type State string

// The states of a group.
const (
	StateOK           State = "ok"           // it has read everything, or has stalled for less than StuckAfter
	StateStuck        State = "stuck"        // one of its queues has stalled for longer
	StateAbandoned    State = "abandoned"    // it has no consumers, and has left messages unread for AbandonedAfter
	StateBroadcasting State = "broadcasting" // only its consumers know their offsets
	StateUnknown      State = "unknown"      // it is not known to be stuck, and a broker does not show it
)

// Group has the readings of one consumer group, over all brokers.
type Group struct {
	Name      string
	State     State
	Detail    string   // for users: why a broker does not show the group
	Topics    []string // sorted
	Consumers int      // that are connected to a broker; a proxy hides its consumers

	HasOffsets bool          // at least one broker has shown them, so the following fields count
	Lag        int64         // unread messages, also retries that are due
	Oldest     time.Duration // the age of the oldest one
	Stall      Stall         // the longest one; an abandoned group has none
}

// Stall is the time for which a group's offset in a queue has stood still while a
// message waited there.
type Stall struct {
	For    time.Duration // 0: there is none, and the other fields are empty
	Topic  string
	Broker string
	Queue  int
	Offset int64
}

// Report returns the readings of the topics for which isWanted holds.
func (s *Survey) Report(isWanted func(topic string) bool) Report {
	if s.blindness != "" {
		return Report{Detail: s.blindness}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	var reasons []string
	if !s.isPlaced {
		reasons = append(reasons, "the brokers have not been asked yet")
	}
	for topic, reason := range s.unseen {
		if isWanted(topic) {
			reasons = append(reasons, reason)
		}
	}

	sums := make(map[string]*groupSum)
	for _, view := range s.views {
		reasons = append(reasons, view.addTo(sums, isWanted)...)
	}

	var report Report
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		group := sums[name].result()
		report.Groups = append(report.Groups, group)
		reasons = append(reasons, sums[name].reasons...)
	}
	report.Detail = join(reasons)

	return report
}

// addTo adds the broker's readings to the sums of their groups. It returns what else
// the broker does not show.
func (b *brokerView) addTo(sums map[string]*groupSum, isWanted func(topic string) bool) (reasons []string) {
	notYet := "broker " + b.name + " has not been read yet"
	silence := "broker " + b.name + " does not answer"

	topicsOf := make(map[string][]string) // by group
	for topic, l := range b.topics {
		switch {
		case !isWanted(topic):
			continue
		case b.isSilent:
			reasons = append(reasons, silence)
		case l.refusal != "":
			reasons = append(reasons, l.refusal)
		case l.readAt.IsZero() || !b.isRead:
			reasons = append(reasons, notYet)
		}

		for _, group := range l.groups {
			topicsOf[group] = append(topicsOf[group], topic)
		}
	}

	for name, topics := range topicsOf {
		group := b.groups[name]
		if group != nil && len(group.members.Topics) > 0 { // old offsets keep a group listed in topics that it has left
			topics = slices.DeleteFunc(topics, func(topic string) bool {
				return group.topics[topic] == nil && !slices.Contains(group.members.Topics, topic)
			})
		}
		if len(topics) == 0 {
			continue
		}

		if sums[name] == nil {
			sums[name] = &groupSum{Group: Group{Name: name}, topics: make(map[string]*topicSum)}
		}
		sum := sums[name]
		sum.Topics = append(sum.Topics, topics...)

		switch {
		case b.isSilent:
			sum.reasons = append(sum.reasons, silence)
		case group == nil:
			reasons = append(reasons, notYet)
		}
		if group != nil {
			sum.add(b, group, isWanted)
		}
	}

	return reasons
}

// groupSum collects a group's readings from all brokers.
type groupSum struct {
	Group
	isBroadcasting bool
	reasons        []string             // why a broker does not show the group
	topics         map[string]*topicSum // by the result of brokerView.source
}

// topicSum collects a group's queues in one topic.
type topicSum struct {
	lag        int64
	oldest     time.Duration
	stall      Stall
	hasDeleted bool // a broker has deleted unread messages
	isActive   bool // within AbandonedAfter, the group has moved, or has read a new message
}

func (s *groupSum) add(b *brokerView, group *groupView, isWanted func(topic string) bool) {
	s.Consumers = max(s.Consumers, group.members.Count) // each consumer connects to all brokers
	s.isBroadcasting = s.isBroadcasting || group.members.Broadcasting
	if group.refusal != "" {
		s.reasons = append(s.reasons, group.refusal)
		return
	}
	s.HasOffsets = true

	for topic, t := range group.topics {
		source, isWatched := b.source(s.Name, topic)
		if !isWatched || source != "" && !isWanted(source) {
			continue
		}
		if source != "" {
			s.Topics = append(s.Topics, source)
		}

		if s.topics[source] == nil {
			s.topics[source] = &topicSum{}
		}
		for id, q := range t.queues {
			s.topics[source].add(q, t.readAt, Stall{Topic: topic, Broker: b.name, Queue: id, Offset: q.offset})
		}
	}
}

// add counts a queue as it was when it was read. place says which queue it is.
func (s *topicSum) add(q *queueView, readAt time.Time, place Stall) {
	longAgo := readAt.Add(-AbandonedAfter)
	s.isActive = s.isActive || q.movedAt.After(longAgo) || q.lastReadAt.After(longAgo)
	if q.lag() == 0 {
		return
	}

	age := max(0, readAt.Sub(q.unreadSince))
	s.lag += q.lag()
	s.oldest = max(s.oldest, age)
	s.hasDeleted = s.hasDeleted || q.isDeleted

	// One reading cannot tell a stall from a group that catches up. From the second one
	// on, the message's age counts, so a restart of the service does not reset a stall.
	if q.isCompared {
		place.For = min(age, readAt.Sub(q.movedAt))
		s.stall = longer(s.stall, place)
	}
}

func (s *topicSum) merge(other *topicSum) {
	s.lag += other.lag
	s.oldest = max(s.oldest, other.oldest)
	s.stall = longer(s.stall, other.stall)
	s.isActive = s.isActive || other.isActive
}

// longer returns the longer stall. Of equal ones, it always returns the same.
func longer(a, b Stall) Stall {
	order := cmp.Or(cmp.Compare(a.For, b.For),
		cmp.Compare(b.Topic, a.Topic), cmp.Compare(b.Broker, a.Broker), cmp.Compare(b.Queue, a.Queue))
	if order < 0 && b.For > 0 {
		return b
	}
	return a
}

func (s *groupSum) result() Group {
	g := s.Group
	g.Detail = join(s.reasons)
	slices.Sort(g.Topics)
	g.Topics = slices.Compact(g.Topics)

	if s.isBroadcasting { // offsets at a broker are from a time before the group broadcast
		return Group{Name: g.Name, State: StateBroadcasting, Detail: g.Detail, Topics: g.Topics, Consumers: g.Consumers}
	}

	var current, abandoned topicSum
	for _, t := range s.topics {
		if g.Consumers == 0 && !t.isActive && (t.oldest > AbandonedAfter || t.hasDeleted) {
			abandoned.merge(t)
		} else {
			current.merge(t)
		}
	}

	// A group that goes on with other topics has only ended a subscription.
	isAbandoned := abandoned.lag > 0 && current.lag == 0 && !current.isActive
	g.Lag, g.Oldest, g.Stall = current.lag, current.oldest, current.stall
	if isAbandoned {
		g.Lag, g.Oldest = abandoned.lag, abandoned.oldest
	}

	switch {
	case g.Stall.For > StuckAfter:
		g.State = StateStuck
	case g.Detail != "" || !g.HasOffsets:
		g.State = StateUnknown
	case isAbandoned:
		g.State = StateAbandoned
	default:
		g.State = StateOK
	}

	return g
}

// maxReasons is the number of reasons that a detail names; it counts the others.
const maxReasons = 3

// join returns one text for the distinct reasons.
func join(reasons []string) string {
	reasons = slices.Compact(slices.Sorted(slices.Values(reasons)))
	if more := len(reasons) - maxReasons; more > 0 {
		reasons = append(reasons[:maxReasons], fmt.Sprintf("and %d more", more))
	}

	return strings.Join(reasons, "; ")
}
