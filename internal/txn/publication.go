package txn

import (
	"encoding/json"
	"time"
)

// PublishKind is the kind of messages that were published in SQL, with
// txsvc.publish. No configured kind may have this name.
const PublishKind = "txsvc.publish"

// Publication is a message that was published in SQL and committed, and still
// has to be sent.
type Publication struct {
	Message     Message // the queue is in Route
	Seq         int64   // number in txsvc.published; it orders the messages of a topic, and of an ordered key
	Ordered     bool
	Behind      bool            // an earlier message of its key was moved to txsvc.transactions; see Moved
	SelectorArg json.RawMessage // nil: none
	CreatedAt   time.Time
	Route       Route  // empty until a queue is chosen
	Refused     string // why it can get no queue until somebody changes the configuration or its row; empty: it can
	Waits       bool   // it has no queue now, but later messages of other keys may get one
}

// PublishedBytes bounds the size of the publications that are taken at once,
// with all their columns.
const PublishedBytes = 2 * MaxMessageSize

// Poll is the result of a look for published messages.
type Poll struct {
	Topics    []string // have messages, and no process is sending them; sorted
	IsSending bool     // a process is sending messages of another topic
	HasLeader bool     // that process also polls for this one
}

// Taken has the publications that a process has taken at once.
type Taken struct {
	ByTopic     [][]Publication // a list for each topic that has any, sorted by sequence number
	Bytes       int             // their size
	WriteBefore time.Time       // the process may send them until then
	More        []string        // the topics of which only a part was read
}

// Moved is a publication that could not be sent at once. It becomes a row in
// txsvc.transactions and is delivered from there.
type Moved struct {
	Publication
	Sent   bool   // the message may be visible, so look for it before sending it again
	Parked bool   // not tried again until an operator asks for it
	Reason string // why it waits; empty: it only waits for others
}

// DeclaredTopic is a topic to which messages can be published.
type DeclaredTopic struct {
	Name     string
	Ordered  bool
	Selector string // as text, like in the configuration
	Proxied  bool   // its messages go through a proxy, so txsvc.publish applies the limits of proxies

	// Any service of the database may repair a loss, and needs these settings then.
	NoRewind    *bool    // its consumer groups must not be moved; nil keeps the stored value
	ResultKinds []string // its kinds whose result is the body
	OnlyOwnKeys bool     // see Message
}
