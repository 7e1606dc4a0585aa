package txn

// TopicType is the message type of a topic behind a RocketMQ 5 proxy. It is
// empty if the type is unknown, and with name servers, where it has no effect.
type TopicType string

// The topic types that the service can send to.
const (
	TopicNormal      TopicType = "NORMAL"      // the proxy picks the queue
	TopicFIFO        TopicType = "FIFO"        // keeps all promises about queue and order
	TopicDelay       TopicType = "DELAY"       // takes only messages with a time of delivery
	TopicTransaction TopicType = "TRANSACTION" // takes only half messages
)

// AnyQueue stands for the queue that a proxy picks in a NORMAL topic, and is the
// only live queue of such a topic. Its broker is the proxy itself, so its
// messages wait for no particular broker. Answers show it as null.
var AnyQueue = Queue{Broker: "proxy", ID: -1}

// AnyRoute is the route of every message in a NORMAL topic.
var AnyRoute = Route{
	Queue:    AnyQueue,
	Selector: "proxy",
	Reason:   "the topic has the type NORMAL, so the proxy picks the queue",
}

// IsRealBroker is false for the broker of AnyQueue. That name stands for all brokers
// behind the proxy, so it must not be compared with one of them.
func IsRealBroker(name string) bool { return name != AnyQueue.Broker }

// IsAnyQueue reports whether a topic's live queues are those of a NORMAL topic.
func IsAnyQueue(live []Queue) bool { return len(live) == 1 && live[0] == AnyQueue }

// IsKnown reports whether q names a real queue. It is false before a queue is
// chosen, and for AnyQueue.
func (q Queue) IsKnown() bool { return q.Broker != "" && q != AnyQueue }
