package txn

import "time"

// This file has what the database and the brokers contribute to a comparison of
// rows with queues.

// Bodies says what happens to the bodies of delivered messages. A body that is
// not kept stays for as long as a repair may need it.
type Bodies struct {
	KeptKinds, KeptTopics []string // their rows keep the body for the retention
	ResultKinds           []string // their rows have no body, because the result is the body
}

// Sent is a committed row whose message should be in its queue.
type Sent struct {
	ID, UniqKey, Topic string
	Queue              Queue
	Epoch              int64 // of its lease; it changes whenever the row is claimed or made pending again
	// The broker has stored the message within a lease of this time, unless
	// Earliest is earlier.
	At time.Time
	// Of a message that was in doubt, and may have been found long after it was
	// stored; otherwise At.
	Earliest time.Time
	// False: the process that tracks the row has not written yet that the
	// message is visible.
	Confirmed bool
	HasBody   bool
}

// SentQuery selects rows by Sent.At. It includes Since, and excludes Until.
type SentQuery struct {
	Reconciliation
	Broker string // empty: all
}

// Queued is a message in its queue.
type Queued struct {
	UniqKey, TxID string
	Offset        int64
	At            time.Time // by the broker's clock
	Kind          string
	Own           bool // the message belongs to a transaction of this service's producer group
	// Torn says that the copy lacks properties. It has no TxID then, because it
	// does not count as the message of a transaction.
	Torn bool
}

// Copies counts the copies of a message in its queue.
type Copies struct {
	Whole int
	// Torn copies lack properties, because the broker died while it wrote them.
	// A group that filters by tag may never get them, so they deliver nothing.
	Torn int
}

// Located says where a broker has a message.
type Located struct {
	InQueue bool
	// LoggedAt is when the log stored the message, by the broker's clock. It is
	// zero if the index leads to no such message.
	LoggedAt time.Time
}

// PendingQueue names queues with pending messages that the broker's earlier
// incarnation may have shown to consumers.
type PendingQueue struct {
	Topic   string // empty: all topics
	QueueID int    // negative: all queues
	InDoubt bool   // the present incarnation may or may not have the messages
	Lost    bool   // a comparison has found them missing
}

// Incarnation describes the process that is a broker's master now. Its times are
// by the broker's clock. All fields are zero if the broker does not describe
// itself.
type Incarnation struct {
	Started    time.Time
	Oldest     time.Time     // when the oldest message of its log was stored; zero: the log is empty
	Trimmed    bool          // it has deleted older messages
	ClockAhead time.Duration // of this process's clock, to a second
}

// ID is the same for all replicas, and differs between incarnations. It is empty
// if the broker does not describe itself.
func (i Incarnation) ID() string {
	if i.Started.IsZero() {
		return ""
	}
	return i.Started.UTC().Format(time.RFC3339Nano)
}

// KnownBroker is what the replicas know about a broker. Its times are by the
// database's clock.
type KnownBroker struct {
	Name, Incarnation  string
	Comparing          bool      // the incarnation may lack messages
	NoticedAt          time.Time // when the comparison was asked for
	SeenAt             time.Time // when a incarnation that needed no further comparison last answered
	KnownSince         time.Time // only an operator compares earlier deliveries
	IncarnationChanged bool      // the comparison is for another incarnation than the last one
}
