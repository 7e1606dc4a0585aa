package txn

import (
	"errors"
	"time"
)

// Consumption says how far the consumer groups of a topic are, compared with
// one message.
type Consumption struct {
	Offset *int64        // of the message in its queue; nil: not known
	Groups []GroupOffset // sorted by name
	Detail string        // for users: why the answer is incomplete; empty: it is complete
	// GaveUp says, by group, whether the message is among its dead letters. A group
	// is missing if that is not known.
	GaveUp map[string]bool
}

// GroupOffset is the position of a consumer group in one queue.
type GroupOffset struct {
	Group  string
	Offset *int64 // of the next message that the group will read; nil: not known
	Detail string // for users: why the offset is not known

	Consumers    []string // the client ids of the consumers that are connected to the broker
	DropsResets  bool     // one of them can lose a reset that it has received, and pauses after each reset
	Broadcasting bool     // each consumer keeps its own offsets
	Denied       bool     // the broker refuses to show the offset
}

// TopicGroups sums up the consumer groups in a topic's queues on one broker.
type TopicGroups struct {
	Exist      bool
	MayBeAhead bool // a group may have an offset beyond the end of its queue
}

// ErrResetWaits means that a broker keeps a group's offset, because somebody has
// reset the group, and no consumer has pulled since.
var ErrResetWaits = errors.New("a reset waits for the consumer group")

// Lags says how far the consumer groups of a topic are behind the ends of its queues.
type Lags struct {
	Groups []GroupLag // sorted by name
	Detail string     // for users: why the answer is incomplete; empty: it is complete
}

// GroupLag is the lag of one consumer group.
type GroupLag struct {
	Group  string
	Queues []QueueLag // those in which the group's offset is known, sorted
	Detail string     // for users: why an offset is not known
}

// QueueLag is the lag of a consumer group in one queue.
type QueueLag struct {
	Queue  Queue
	Offset int64
	Lag    int64 // messages from the offset to the end of the queue
}

// QueueSample counts the recent committed messages of one queue.
type QueueSample struct {
	Queue    Queue
	Messages int
	Keys     int       // distinct shard keys
	Since    time.Time // when the oldest of these messages was created
}
