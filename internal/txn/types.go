package txn

import (
	"cmp"
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/util/quota"
)

// State is the known state of the local transaction.
type State string

// The states of a local transaction. StateUnknown is never stored. It is the
// answer when COMMIT was sent but its outcome is not known yet, or is not
// confirmed to be as durable as the database's configuration demands.
const (
	StatePrepared   State = "prepared"
	StateCommitted  State = "committed"
	StateRolledBack State = "rolled_back"
	StateUnknown    State = "unknown"
)

// Delivery is the known state of the message.
type Delivery string

// The states of a delivery. DeliveryDelivered means that the broker confirmed
// that the message is visible.
const (
	DeliveryNone      Delivery = "none"
	DeliveryPending   Delivery = "pending"
	DeliveryDelivered Delivery = "delivered"
	// DeliveryScheduled means that the message waits for its time. The API
	// calls it pending.
	DeliveryScheduled Delivery = "scheduled"
)

// Queue is one queue of a topic: the broker's name and the queue's id on it.
type Queue struct {
	Broker string
	ID     int
}

// String returns "broker:id", the form used in reasons, logs and the lanes of a
// configuration.
func (q Queue) String() string { return q.Broker + ":" + strconv.Itoa(q.ID) }

// Compare orders queues by broker name, then id. All replicas use this order.
func (q Queue) Compare(other Queue) int {
	switch {
	case q.Broker < other.Broker:
		return -1
	case q.Broker > other.Broker:
		return 1
	default:
		return q.ID - other.ID
	}
}

// Route is a selector's choice: the queue, and the reason for it.
type Route struct {
	Queue    Queue
	Selector string // the selector's type, e.g. "hash"
	Lane     string // the named set of queues that it was picked from; empty without lanes
	Reason   string // for people, e.g. "fnv1a64(shard_key) mod 8 = 3"
}

// Message is what a consumer sees, and the queue where it appears.
type Message struct {
	UniqKey     string // 32 hex digits, RocketMQ's client-side message id; every copy of the message keeps it
	Topic       string
	Tag         string
	Keys        []string // additional keys, after the transaction id
	OnlyOwnKeys bool     // the transaction id is not among the keys (id_in_keys: false)
	ShardKey    string
	TxID        string
	Parent      string // id of the transaction that a further message belongs to; otherwise empty
	Kind        string
	Properties  map[string]string // set by the user
	Traceparent string            // W3C trace context, empty when not traced
	Body        []byte
	Queue       Queue
	Immunity    time.Duration // before the first check-back; 0 leaves it to the broker
	DelayLevel  int           // only for a message without a transaction: RocketMQ's delay level; 0: none
	// Only for a message without a transaction: it stays invisible until then;
	// zero: visible at once.
	DeliverAt time.Time
}

// ProbeKind is the TX_KIND of the service's own half messages. They have no
// TX_ID and are rolled back at once; they test the broker that stores them.
const ProbeKind = "-mark"

// IsProbe reports whether the message only tests its broker; see ProbeKind.
func (m *Message) IsProbe() bool { return m.TxID == "" && m.Kind == ProbeKind }

// Half identifies one stored half message for END_TRANSACTION. The broker may
// store further copies for check-backs: all copies share the UniqKey, but their
// offsets differ.
type Half struct {
	UniqKey         string
	Broker          string
	Topic           string // the message's own topic
	CommitLogOffset int64  // of this copy, in bytes
	QueueOffset     int64  // of this copy in the half queue, counted in messages
	TransactionID   string
	// Connection identifies the connection over which the offsets came; 0: they
	// came from a row. Offsets are valid only in the incarnation of the broker that
	// gave them, so over any other connection, Broker.End reads the half
	// message first.
	Connection uint64
	// StoredAt is when the process sent the half message, on that process's
	// clock, in milliseconds. It is set only in a check-back.
	StoredAt time.Time
	// FromCheck says that the offsets came with a check-back.
	FromCheck bool
	// Consumed says that a program had pulled the message before it was sent;
	// see PassedOnAdvice. That is no proof of a commit, because programs can
	// pull half messages too. It is set only in a check-back.
	Consumed bool
	// FromOutbox says that a txsvc behind a proxy has sent the half message, and
	// so after its transaction had committed. It is set only in a check-back.
	FromOutbox bool
}

// producerDigits is the length of the part of a UNIQ_KEY that identifies a
// process: its address, its process id and a random number.
const producerDigits = 20

// ProducerOf returns the part of a UNIQ_KEY that identifies the process that made it.
func ProducerOf(uniqKey string) string { return uniqKey[:min(len(uniqKey), producerDigits)] }

// Reach says how far a message has come inside the broker.
type Reach int

// The places where a message can be found, in the order in which a broker
// writes them.
const (
	ReachNothing Reach = iota
	ReachQueue         // in its queue
	ReachIndex         // in its queue and in the broker's index
)

// Decision is the decision of an END_TRANSACTION.
type Decision string

// The decisions. There is no "unknown": an undecided half message is left
// unanswered, and the broker asks again.
const (
	DecisionCommit   Decision = "commit"
	DecisionRollback Decision = "rollback"
)

// Rejection says why a local transaction was refused. The cause is a business
// rule, not a fault. It contains no values of the payload.
type Rejection struct {
	Message    string `json:"message"`
	Reason     string `json:"reason,omitempty"` // a name for programs, such as out_of_stock; see CheckReason
	SQLState   string `json:"sqlstate,omitempty"`
	Constraint string `json:"constraint,omitempty"`
	Hint       string `json:"hint,omitempty"` // a text for the client that replaces the message
	// NotNow: the cause may pass, so nothing is stored, and the client may try
	// the same id again. Otherwise the rejection is stored, and the same id
	// gets the same answer.
	NotNow bool `json:"-"`
}

// Detail is the text for the client.
func (r *Rejection) Detail() string { return cmp.Or(r.Hint, r.Message) }

// Error makes a Rejection usable as an error in a Go handler.
func (r *Rejection) Error() string { return r.Message }

// Transaction is the row, as clients see it.
type Transaction struct {
	ID         string // the full id; see FullID
	Tenant     string // the owner; empty: there is none, or the row is abandoned and does not know it
	Kind       string
	State      State
	Delivery   Delivery
	ShardKey   string
	Topic      string
	Tag        string
	Keys       []string
	Properties map[string]string
	Route      Route
	MessageID  string // UNIQ_KEY of the message that the row belongs to
	Result     json.RawMessage
	// ResultIsBody says that a message has the result, or a part of it, as its
	// body. Such a result is shown only to those who may read payloads.
	ResultIsBody bool
	// ResultTooLarge is the size in bytes of a result that is too large to
	// read; Result is nil then. Otherwise it is 0.
	ResultTooLarge int
	// Payload is the message's body, if the caller asked for it: null when the
	// body is no longer kept. nil: the caller did not ask.
	Payload      json.RawMessage
	OtherPayload []byte // a body that is not JSON; Payload is null then
	Rejection    *Rejection
	CreatedAt    time.Time
	DecidedAt    time.Time // zero until decided
	DeliverAt    time.Time // zero unless the message was scheduled
	DeliveredAt  time.Time // zero until delivered
	ExpiresAt    time.Time // zero unless prepared with an expiry
	Ordered      bool      // its message waits for earlier ones
	// Why the message is not visible, or what the participant answered last;
	// empty: no reason is known yet.
	PendingReason string
	Parked        bool     // not tried again until an operator asks for it
	Blocker       *Blocker // the earlier message for which its message waits; nil: none

	Fingerprint Fingerprint // of the request; empty on an abandoned row
	// Abandoned rows only keep attempts that were given up from committing (see
	// "fence" in docs/internals/protocol.md). A new attempt with the same id may
	// replace such a row.
	Abandoned bool
	Replayed  bool // this answer repeats an earlier one; nothing was done
	// Further are the messages in addition to its own, in the order in which
	// they were published; nil: none.
	Further []Further
	// History has the unusual events of the transaction, oldest first; nil if
	// the caller did not ask for it.
	History []Event
	// Verdict says whether the brokers have the delivered messages; empty
	// unless the caller asked to redeliver them.
	Verdict Verdict
}

// Waiting says where the message of a committed row waits.
func (t *Transaction) Waiting() Waiting {
	return Waiting{Topic: t.Topic, Broker: t.Route.Queue.Broker, ShardKey: t.ShardKey, Ordered: t.Ordered}
}

// Request is one transaction as a client asked for it.
type Request struct {
	Kind        string
	Path        string // the path that stands for the kind; empty: the request names its kind
	ID          string // as the client knows it; empty: the service generates one
	Tenant      string // of the client; empty: none
	ShardKey    string
	Payload     json.RawMessage // the bytes that the client sent
	SelectorArg json.RawMessage
	LocalArg    json.RawMessage
	Tag         string
	Keys        []string
	Properties  map[string]string
	// ExpiresAfter and CheckAfter replace the values of the kind's External for
	// this transaction; 0: no replacement.
	ExpiresAfter, CheckAfter time.Duration

	Traceparent string
	Tracestate  string                   // becomes a property, and is no part of the fingerprint
	Header      func(name string) string // reads the HTTP request, for selectors; nil: there is none
	Parsed      any                      // the result of the kind's Parser; nil without one
	Further     []FurtherMessage         // made by the kind's rules from the payload
	Memory      *quota.Share             // where the request reserves memory for its further messages
	Caller      Caller                   // nil: it may see all transactions of its tenant
	KeyTopics   []string                 // the topics to which the client may send further messages; empty: all
	Proxied     bool                     // its messages go through a proxy; set together with the full id
}

// FullID is the id of a transaction everywhere except in the API. Tenants share
// tables and topics, so ids of different tenants must not collide there. A
// tenant's name contains no slash, so the first slash ends it. An empty tenant
// means none.
func FullID(tenant, id string) string {
	if tenant == "" {
		return id
	}
	return tenant + "/" + id
}

// ClientID is the id as the client knows it.
func (t *Transaction) ClientID() string { return ClientID(t.Tenant, t.ID) }

// ClientID is the id as the tenant's clients know it.
func ClientID(tenant, fullID string) string {
	if tenant == "" {
		return fullID
	}
	return strings.TrimPrefix(fullID, tenant+"/")
}

// NoHalf is the value of a half message's offsets in a row without one.
const NoHalf = -1

// Attempt is one try at one request. It has everything for the row, and the
// half message if there is one.
type Attempt struct {
	Kind        *Kind
	Request     Request // with its full id
	Fingerprint Fingerprint
	Route       Route
	Message     Message
	Via         Via
	Half        Half // with ViaOutbox: only UniqKey and Broker are set, and the offsets are NoHalf
	WantsLease  bool // with ViaOutbox: this process intends to send the message from memory
	MayRepeat   bool // its id was not looked up, so the store has to check the id before it does anything else
	CreatedAt   time.Time
	RunBy       time.Time // the local transaction runs again only if that run ends before this time; zero: no bound

	decided chan struct{} // closed when an unknown outcome becomes known; nil: the outcome was never unknown
}

// External returns the kind's settings for external transactions, with the
// request's own values where it has them.
func (a *Attempt) External() External {
	e := a.Kind.External
	e.ExpiresAfter = cmp.Or(a.Request.ExpiresAfter, e.ExpiresAfter)
	e.CheckAfter = cmp.Or(a.Request.CheckAfter, e.CheckAfter)
	return e
}

// Waiting says where the message waits once it is committed.
func (a *Attempt) Waiting() Waiting {
	return Waiting{
		Topic:    a.Kind.Topic,
		Broker:   a.Route.Queue.Broker,
		ShardKey: a.Request.ShardKey,
		Ordered:  a.Kind.Ordered,
	}
}

// IsLast reports whether there is no time left for another run of the local
// transaction. A run waits for a connection and then works, each for the kind's
// timeout at most.
func (a *Attempt) IsLast(now time.Time) bool {
	return !a.RunBy.IsZero() && now.Add(2*a.Kind.Timeout).After(a.RunBy)
}

// MarkUndecided records that the outcome of the attempt is unknown. It must be
// called before the attempt is handed to [Undecided].
func (a *Attempt) MarkUndecided() { a.decided = make(chan struct{}) }

// Done returns a channel that Decided closes. It is nil before MarkUndecided.
func (a *Attempt) Done() <-chan struct{} { return a.decided }

// Decided wakes requests that wait for the outcome of an undecided attempt. It
// is called once, when the row has the outcome.
func (a *Attempt) Decided() {
	if a.decided != nil {
		close(a.decided)
	}
}

// Fingerprint identifies the content of a request without its id. It is the
// first 16 bytes of the SHA-256 of the request's canonical form, in which null
// and default values equal missing fields; see package fingerprint.
type Fingerprint []byte

// PresentJSON returns nil for null, because an explicit null means the same as
// a missing value.
func PresentJSON(raw json.RawMessage) json.RawMessage {
	if string(raw) == "null" {
		return nil
	}
	return raw
}
