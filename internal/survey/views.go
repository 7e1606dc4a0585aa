package survey

import (
	"strings"
	"time"
)

// This file has what the survey remembers about a broker. Survey.mu guards all of it.

const retryPrefix = "%RETRY%"

// brokerView has the readings of one broker.
type brokerView struct {
	name     string
	isBusy   bool                // a round is running
	isRead   bool                // a round has ended
	isSilent bool                // a call of the running or the last round got no answer
	topics   map[string]*listing // the service's topics that have queues there
	groups   map[string]*groupView
}

// listing has the groups of one topic.
type listing struct {
	groups  []string
	refusal string
	readAt  time.Time // zero: never
}

// groupView has the readings of one group at one broker.
type groupView struct {
	members Members
	refusal string
	topics  map[string]*topicView // also its retry topics
}

// topicView has a group's queues in one topic.
type topicView struct {
	queues      map[int]*queueView
	lacksOffset bool      // the broker has not shown the topic among the group's offsets
	isForReplay bool      // the group does not subscribe to this retry topic, which may have a replay
	readAt      time.Time // zero: never
	agedAt      time.Time // when the broker was last asked for the ages
}

// queueView follows a group's position in one queue.
type queueView struct {
	offset, end int64
	lastReadAt  time.Time // see Position
	movedAt     time.Time // when a reading last found another offset; zero: never
	isCompared  bool      // there was an earlier reading

	// unreadSince is when the message at the offset was stored, or, until the broker
	// has told that, when a reading first showed the message.
	unreadSince time.Time
	wantsAge    bool // the message may be older than a round, and the broker has not told its age
	isAged      bool
	isDeleted   bool // see Unread
}

func (q *queueView) lag() int64 { return max(0, q.end-q.offset) }

// update stores new positions, and compares them with the last ones.
func (t *topicView) update(positions []Position, now time.Time) {
	queues := make(map[int]*queueView, len(positions))

	for _, p := range positions {
		q := &queueView{offset: p.Offset, end: p.End, lastReadAt: p.LastReadAt, unreadSince: now, wantsAge: true}
		if last := t.queues[p.Queue]; last != nil {
			q.compare(last, t.readAt, now)
		}
		queues[p.Queue] = q
	}

	t.queues = queues
	t.readAt = now
}

func (q *queueView) compare(last *queueView, lastReading, now time.Time) {
	q.isCompared = true
	q.movedAt = last.movedAt
	if q.offset != last.offset {
		q.movedAt = now
	}

	switch {
	case q.offset >= last.end: // the message is younger than a round, so a healthy group costs no further call
		q.wantsAge = false
	case q.offset == last.offset:
		q.unreadSince = last.unreadSince
		q.isAged = last.isAged
		q.isDeleted = last.isDeleted
		q.wantsAge = !last.isAged
	default:
		q.unreadSince = lastReading
	}
}

func (t *topicView) wantsAges() bool {
	for _, q := range t.queues {
		if q.lag() > 0 && q.wantsAge {
			return true
		}
	}
	return false
}

// setAges stores the broker's answer. A queue that it leaves out keeps its estimate.
func (t *topicView) setAges(unread map[int]Unread, now time.Time) {
	t.agedAt = now

	for id, q := range t.queues {
		if q.lag() == 0 || !q.wantsAge {
			continue
		}

		q.wantsAge = false
		q.isAged = true
		if message, ok := unread[id]; ok {
			q.unreadSince = now.Add(-message.Age)
			q.isDeleted = message.Deleted && q.offset > 0 // brokers also show a missing offset as 0
		}
	}
}

// source returns the service's topic whose messages a group gets from a topic. It is ""
// for the group's own retry topic, which has messages of all its topics. A POP group has
// a retry topic for each topic instead.
func (b *brokerView) source(group, topic string) (source string, isWatched bool) {
	if rest, isRetry := strings.CutPrefix(topic, retryPrefix+group); isRetry {
		if rest == "" {
			return "", true
		}
		topic = rest[1:] // after "_" or "+"
	}

	return topic, b.topics[topic] != nil
}
