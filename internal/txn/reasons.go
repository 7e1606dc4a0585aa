package txn

// Blocker is the earliest pending message of an ordered key, as a later message of that
// key sees it.
type Blocker struct {
	ID     string // the full id
	Tenant string
	Kind   string
	Broker string // empty until a queue is chosen
	Parked bool
	Reason string // why its last delivery failed, as its row says
}

// SilentBrokerReason is the pending reason of messages whose broker does not answer.
func SilentBrokerReason(broker string) string {
	return "broker " + broker + " does not answer; if it never comes back, " +
		"an operator can send its messages elsewhere: txsvc route gone " + broker
}

// UnknownTopicPrefix begins the text about a topic that is not listed while a broker
// is down. Name servers forget the topics of such a broker, so nobody may be
// told to create the topic.
const UnknownTopicPrefix = "it is unknown whether topic "

// UnknownTopicReason returns the text about a topic that is not listed while the
// broker, which may have it, is down.
func UnknownTopicReason(topic, broker string) string {
	return UnknownTopicPrefix + topic + " exists, because broker " + broker + " is not available"
}
