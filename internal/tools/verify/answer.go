package verify

import (
	"encoding/binary"
	"encoding/hex"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"hash/fnv"
	"slices"
	"time"
)

// Class says what an answer claims, or why there was none.
type Class uint8

// The classes of answers. claims.go lists the claims of each.
const (
	Committed Class = iota + 1 // 201, or 200 to a GET: state committed
	Rejected                   // 422 rejected; or GET: rolled_back, rejected
	Mismatch                   // 422 idempotency_mismatch
	Unknown                    // 202, or GET: state unknown
	Prepared                   // an external participant has not decided
	// 409: another request with the id is running, or the transaction is in
	// another state.
	Conflict
	// 400, 404 unknown_kind, 413, 415, 422 rejected and not final: nothing was
	// changed.
	Refused
	Overloaded          // 429, 503 overloaded
	BrokerUnavailable   // 503 broker_unavailable
	DatabaseUnavailable // 503 database_unavailable
	Internal            // 500
	OtherStatus         // from a proxy, for example
	NotFound            // GET: 404
	Abandoned           // GET: rolled_back, never committed
	NotSent             // no connection could be made
	Broken              // the connection broke before the answer was whole
	TimedOut            // no answer in time
	HungUp              // the client hung up on purpose
	Malformed           // the answer breaks the contract
	numClasses          = int(iota) + 1
)

var classNames = [numClasses]string{
	"", "committed", "rejected", "idempotency_mismatch", "unknown", "prepared", "conflict",
	"refused", "overloaded", "broker_unavailable",
	"database_unavailable", "internal", "other_status", "not_found", "abandoned", "not_sent",
	"connection_broken", "timed_out", "hung_up", "malformed",
}

// String returns the name that reports use.
func (c Class) String() string {
	if int(c) < numClasses {
		return classNames[c]
	}
	return "?"
}

// Purpose says why a request was sent.
type Purpose uint8

// The purposes.
const (
	Post  Purpose = iota // the transaction's own request, for the first time or repeated
	Other                // a different request with the same id
	Get                  // GET /v1/transactions/{id}
)

var purposeNames = []string{"POST", "POST of another request", "GET"}

// Answer has the parts of an answer that the check compares.
type Answer struct {
	Class       Class
	Purpose     Purpose
	Status      uint16 // 0: there was no answer
	Replayed    bool
	Delivered   bool
	Target      uint8 // index of the base URL
	Latency     time.Duration
	Queue       string   // "broker:id"; empty: none
	MessageID   [16]byte // zero: none
	ContentHash uint64   // hash of everything that must be the same in all answers about a transaction; 0: none
	Content     *content // the values that ContentHash is the hash of; nil: none
	Detail      string   // for people: why the service refused or failed; not stored
}

// isFinal reports whether the answer is final, so that the client need not
// repeat the request.
func (a *Answer) isFinal() bool {
	return slices.Contains([]Class{Committed, Rejected, Mismatch, Refused, Malformed}, a.Class)
}

// answerBody has the fields of a transaction or a problem document that the
// check reads.
type answerBody struct {
	ID       string  `json:"id"`
	Kind     *string `json:"kind"`
	State    string  `json:"state"`
	Delivery string  `json:"delivery"`
	ShardKey *string `json:"shard_key"`
	Topic    *string `json:"topic"`
	Tag      *string `json:"tag"`
	Queue    *struct {
		Broker string `json:"broker"`
		ID     int    `json:"id"`
	} `json:"queue"`
	MessageID *string `json:"message_id"`
	Route     *struct {
		Selector string  `json:"selector"`
		Lane     *string `json:"lane"`
		Reason   string  `json:"reason"`
	} `json:"route"`
	Result    jsontext.Value `json:"result"`
	Error     *errorBody     `json:"error"`
	CreatedAt *time.Time     `json:"created_at"`
	DecidedAt *time.Time     `json:"decided_at"`
	Replayed  bool           `json:"replayed"`

	Code      string     `json:"code"`
	Detail    string     `json:"detail"`
	Rejection *rejection `json:"rejection"`
	Final     *bool      `json:"final"`
}

type errorBody struct {
	Code      string     `json:"code"`
	Message   string     `json:"message"`
	Rejection *rejection `json:"rejection"`
}

type rejection struct {
	SQLState   *string `json:"sqlstate"`
	Constraint *string `json:"constraint"`
}

// readAnswer turns a complete response to a request about id into an Answer.
func readAnswer(id string, purpose Purpose, status int, text []byte) Answer {
	a := Answer{Purpose: purpose, Status: uint16(status)}

	var b answerBody
	if err := json.Unmarshal(text, &b); err != nil {
		a.Class = OtherStatus
		a.Detail = "the answer is not JSON"
		if status == 200 || status == 201 || status == 202 {
			a.Class = Malformed
		}
		return a
	}

	switch status {
	case 200, 201, 202:
		a.readTransaction(id, &b)
	default:
		a.readProblem(&b)
	}

	return a
}

var classByState = map[string]Class{
	"committed":   Committed,
	"unknown":     Unknown,
	"prepared":    Prepared,
	"rolled_back": Rejected,
}

func (a *Answer) readTransaction(id string, b *answerBody) {
	a.Class = classByState[b.State]
	if b.Error != nil && b.Error.Code == "abandoned" {
		a.Class = Abandoned
	}

	posted := a.Purpose != Get
	wrong201 := posted && a.Status == 201 && a.Class != Committed && a.Class != Prepared
	wrong202 := posted && a.Status == 202 && a.Class != Unknown
	incomplete := a.Class == Committed && (b.Queue == nil || b.MessageID == nil)
	breaksContract := wrong201 || wrong202 || incomplete
	if a.Class == 0 || b.ID != id || breaksContract {
		a.Class = Malformed
		a.Detail = "state " + b.State + " of transaction " + b.ID
		return
	}

	a.Replayed = b.Replayed
	a.Delivered = b.Delivery == "delivered"

	switch a.Class {
	case Committed:
		a.Queue = queueName(b.Queue.Broker, b.Queue.ID)
		a.MessageID = packMessageID(*b.MessageID)
		a.Content = b.content()
		a.ContentHash = a.Content.hash()
	case Rejected:
		if b.Error != nil {
			a.ContentHash, a.Content = rejectionContent(b.Error.Message, b.Error.Rejection)
		}
	default:
	}
}

var classByCode = map[string]Class{
	"rejected":               Rejected,
	"idempotency_mismatch":   Mismatch,
	"conflict":               Conflict,
	"invalid_request":        Refused,
	"unknown_kind":           Refused,
	"payload_too_large":      Refused,
	"unsupported_media_type": Refused,
	"method_not_allowed":     Refused,
	"overloaded":             Overloaded,
	"broker_unavailable":     BrokerUnavailable,
	"database_unavailable":   DatabaseUnavailable,
	"internal":               Internal,
	"not_found":              NotFound,
}

// statusesByClass lists the HTTP statuses that the contract allows for each class of
// error.
var statusesByClass = map[Class][]uint16{
	Rejected:            {422},
	Mismatch:            {422},
	Conflict:            {409},
	Refused:             {400, 404, 405, 413, 415, 422},
	Overloaded:          {429, 503},
	BrokerUnavailable:   {503},
	DatabaseUnavailable: {503},
	Internal:            {500},
	NotFound:            {404},
}

func (a *Answer) readProblem(b *answerBody) {
	a.Class = classByCode[b.Code]
	a.Detail = b.Code + ": " + b.Detail
	if a.Class == Rejected && b.Final != nil && !*b.Final {
		a.Class = Refused
	}

	switch {
	case a.Class == 0, a.Class == NotFound && a.Purpose != Get:
		a.Class = OtherStatus // not from the service, so it claims nothing
	case !slices.Contains(statusesByClass[a.Class], a.Status):
		a.Class = Malformed
	case a.Class == Rejected:
		a.ContentHash, a.Content = rejectionContent(b.Detail, b.Rejection)
	}
}

// content returns the content of an answer about a committed transaction.
func (b *answerBody) content() *content {
	s := &content{
		texts: [numTextFields]string{
			fieldKind:     deref(b.Kind),
			fieldShardKey: deref(b.ShardKey),
			fieldTopic:    deref(b.Topic),
			fieldTag:      deref(b.Tag),
		},
	}
	s.setResult(b.Result)

	if b.Route != nil {
		s.texts[fieldSelector] = b.Route.Selector
		s.texts[fieldLane] = deref(b.Route.Lane)
		s.texts[fieldReason] = b.Route.Reason
	}

	if b.CreatedAt != nil {
		s.created = b.CreatedAt.UnixMicro()
	}
	if b.DecidedAt != nil {
		s.decided = b.DecidedAt.UnixMicro()
	}

	return s
}

func deref(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// rejectionContent returns the content of a rejection, and its hash.
func rejectionContent(message string, r *rejection) (uint64, *content) {
	s := &content{texts: [numTextFields]string{fieldMessage: message}}

	if r == nil {
		return hashOf(message), s
	}

	s.texts[fieldSQLState] = deref(r.SQLState)
	s.texts[fieldConstraint] = deref(r.Constraint)
	return hashOf(s.texts[fieldMessage:]...), s
}

// hashOf returns the FNV-1a 64 hash of the texts, each followed by 0xff, which
// never occurs in UTF-8. The result is never 0.
func hashOf(texts ...string) uint64 {
	h := fnv.New64a()
	for _, text := range texts {
		_, _ = h.Write([]byte(text)) // it cannot fail
		_, _ = h.Write([]byte{0xff})
	}

	return max(h.Sum64(), 1)
}

// packMessageID packs an id of 32 hexadecimal digits. It hashes an id in any other
// format.
func packMessageID(text string) (id [16]byte) {
	if raw, err := hex.DecodeString(text); err == nil && len(raw) == len(id) {
		copy(id[:], raw)
		return id
	}

	if text != "" {
		binary.BigEndian.PutUint64(id[:], hashOf(text))
	}
	return id
}
