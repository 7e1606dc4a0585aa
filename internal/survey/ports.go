package survey

import (
	"context"
	"time"
)

// Brokers reads the state of consumer groups; rocketmq.Surveyor implements it. Each
// method with a context asks one broker, by default in one call. Its error is a
// [Refusal] if the broker has answered.
type Brokers interface {
	// Hosts returns, from memory, the brokers that have queues of the topic. unseen says,
	// for users, why they do not show all of its consumption, or is empty.
	Hosts(topic string) (brokers []string, unseen string)
	// Groups returns the applications' groups that read the topic, or have offsets in it.
	Groups(ctx context.Context, broker, topic string) ([]string, error)
	// Members describes the group's consumers that are connected to the broker.
	Members(ctx context.Context, broker, group string) (Members, error)
	// Positions returns the group's position in each queue of the topic. For the topic
	// "", it returns those of all topics in which the group has an offset.
	Positions(ctx context.Context, broker, group, topic string) ([]Position, error)
	// RetryPositions is Positions for a retry topic to which the group does not subscribe,
	// or in which it has no offset. It makes up to three calls.
	RetryPositions(ctx context.Context, broker, group, topic string) ([]Position, error)
	// Unread describes the first unread message in each queue of the topic, by queue id.
	Unread(ctx context.Context, broker, group, topic string) (map[int]Unread, error)
}

// Refusal is a broker's answer that a retry would not change, in words for users.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// Members describes the consumers of a group that are connected to a broker. Consumers
// behind a proxy are not among them.
type Members struct {
	Count        int
	Broadcasting bool     // each consumer keeps its own offsets
	Topics       []string // that they subscribe to
}

// Position is a group's position in one queue.
type Position struct {
	Topic      string
	Queue      int
	Offset     int64     // of the next message that the group will read
	End        int64     // the offset of the next message that the queue will get
	LastReadAt time.Time // when the message before Offset was stored; zero: not known
}

// Unread describes the first message of a queue that a group has not read.
type Unread struct {
	Age time.Duration
	// Deleted means that the broker has no message at the group's offset any more. Age
	// is then that of the queue's oldest message.
	Deleted bool
}
