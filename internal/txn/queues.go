package txn

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// TopicLayout lists the brokers of a topic, as name servers know them.
type TopicLayout struct {
	Brokers []BrokerLayout // those with a master, sorted by name
	Absent  []string       // brokers of the topic that have no master now
}

// BrokerLayout is one broker's share of a topic. All fields are numbers of
// queues, whose ids count from 0: Read and Write are the queues that exist,
// Readable and Writable those that the topic's permission allows.
type BrokerLayout struct {
	Broker             string
	Read, Write        int
	Readable, Writable int
}

// Unread names the queues that can be written but that no consumer reads, so
// nothing is sent to them. It is empty when there are none.
func (b BrokerLayout) Unread() string {
	if b.Writable <= b.Readable {
		return ""
	}
	return fmt.Sprintf("broker %s has %d queues to write and %d to read, so its queues %d to %d are not used: "+
		"no consumer reads them",
		b.Broker, b.Writable, b.Readable, b.Readable, b.Writable-1)
}

// AcceptedQueues is the list of queues from which selectors with OnChangeRefuse
// choose. All replicas use the same list.
type AcceptedQueues struct {
	Queues     []Queue // sorted
	Version    int64   // 1 for the topic's first accepted list, and one more for each later list
	AcceptedAt time.Time
	// Previous is the list before. It is in use until Pause is over. During the
	// pause, keys that move to another queue are refused, so that no two
	// replicas send one key to different queues at the same time.
	Previous []Queue
	Pause    time.Duration // what was left of the pause when the list was read
	// Selector is the selector of ordered messages, in the form of
	// Destination.OrderedSelector. PreviousSelector is the one before the last
	// acceptance. Empty: not recorded.
	Selector, PreviousSelector string
}

// Stranded counts the messages and transactions that wait for one broker.
type Stranded struct {
	Messages     int64 // committed and not known to be visible, without parked ones
	MaybeVisible int64 // of these, messages that were sent, or whose END_TRANSACTION was, without an answer
	Prepared     int64 // undecided transactions of external kinds
}

// Retirement declares a broker gone for good, or revokes that.
type Retirement struct {
	Broker string
	Reason string
	DryRun bool
	Back   bool          // the broker is back: use its queues again
	Pause  time.Duration // keys that change their queue are refused for this time; see AcceptedQueues
}

// Retired is the effect of a Retirement.
type Retired struct {
	Stranded
	Topics []RetiredTopic // topics whose accepted lists change, sorted
}

// RetiredTopic is a topic whose accepted list loses the queues of a retired broker.
type RetiredTopic struct {
	Topic   string
	Queues  []Queue // the new list; empty: the topic has no other queue and keeps its list
	Version int64   // of the new list; with DryRun, of the present one
}

// JavaQueues is the queue list of a topic as RocketMQ's Java client builds it,
// in its order.
type JavaQueues struct {
	Queues []Queue
	Order  string // the topic's orderTopicConf; if it is not empty, it alone determines Queues
}

// KnownQueues are the queues that a topic had when a replica last saw any.
type KnownQueues struct {
	Live []Queue    // sorted
	Java JavaQueues // empty unless a selector chooses like Java producers
}

// RouteQuery asks where a message would go. Exactly one of Kind and Topic is given.
type RouteQuery struct {
	Kind, Topic string
	SelectorInput
}

// RoutePreview is where a message would go now.
type RoutePreview struct {
	Topic  string
	Route  Route
	Queues int // size of the list that the selector chose from, before lanes
}

// TopicQueues are a topic's queues as the selectors see them.
type TopicQueues struct {
	Topic      string
	Selector   string
	OnChange   OnChange
	Kinds      []KindRouting // the kinds that use the topic, sorted by name
	Queues     []QueueState  // sorted
	ChangedAt  time.Time     // when the live queues last changed; zero: not since this process started
	Version    int64         // of the accepted list; 0: there is none
	AcceptedAt time.Time
	Pause      time.Duration // time until the accepted list is in use; 0: it already is
}

// KindRouting is how a kind picks queues of its topic.
type KindRouting struct {
	Kind, Selector string
	OnChange       OnChange
}

// QueueState is one queue of a topic, or a queue that is accepted but no longer
// exists.
type QueueState struct {
	Queue
	Writable bool // the broker takes messages for it
	Readable bool // consumers read it; selectors with OnChangeRemap choose from queues that are readable and writable
	Accepted bool // selectors with OnChangeRefuse choose from these
	Silent   bool // its broker has not answered lately, although name servers may still list it
}

// ParseQueue reads what Queue.String writes.
func ParseQueue(s string) (Queue, error) {
	if s == AnyQueue.String() {
		return AnyQueue, nil
	}

	i := strings.LastIndexByte(s, ':')
	if i <= 0 {
		return Queue{}, fmt.Errorf("%q is not a queue: it has the form broker:id", s)
	}

	id, err := strconv.Atoi(s[i+1:])
	if err != nil || id < 0 {
		return Queue{}, fmt.Errorf("%q is not a queue: it has the form broker:id", s)
	}
	return Queue{Broker: s[:i], ID: id}, nil
}
