package txn

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"
)

// Kind is a named sort of transaction: it says where the message goes and what
// bounds the local transaction. Kinds are read from the configuration and do
// not change. Only the Store knows what the local transaction does.
type Kind struct {
	Name string
	Path string // an endpoint for this kind alone; empty: none
	Destination
	Tag         string // default tag; a request may give another, unless FixedTag is set
	OnlyOwnKeys bool   // its topic has id_in_keys: false
	Schema      Schema // nil: any JSON
	Local       Local
	Immunity    time.Duration // before the first check-back; 0: the broker's setting
	Timeout     time.Duration // of the local transaction
	External    External      // of an external kind only
	Further     MessageRules  // nil: each transaction has only one message
	Options
}

// Bounds of the durations in External. A value outside them is most likely a typo.
const (
	MinExpiresAfter = time.Second
	MaxExpiresAfter = 30 * 24 * time.Hour
	MinCheckAfter   = time.Second
	MaxCheckAfter   = time.Hour
)

// External has the settings of an external kind, whose local transaction
// belongs to another service, the participant.
type External struct {
	ExpiresAfter  time.Duration // the time until a transaction expires; 0: it has no expiry
	Checked       bool          // the participant has a check_url for questions
	CheckAfter    time.Duration // time until the first question
	CheckInterval time.Duration // time until the next question; it grows with each one
	// HoldsKey: only one transaction per topic and shard key is prepared at a
	// time. So messages become visible in the order in which participants
	// commit, not only in the order of their decisions.
	HoldsKey bool
}

// ExpiryRule says whether a prepared transaction is rolled back once it has
// expired. It is stored with the transaction, because the kind can change.
type ExpiryRule string

// The rules of expiry.
const (
	// ExpiresAlways is for a participant that cannot be asked. Its kind or its
	// request has chosen the expiry.
	ExpiresAlways ExpiryRule = "always"
	// ExpiresIfUnknown needs the participant's answer "unknown". A silent
	// participant may have committed.
	ExpiresIfUnknown ExpiryRule = "if_unknown"
	// ExpiresNever is for a transaction that its participant has committed with
	// an invalid payload or result.
	ExpiresNever ExpiryRule = "never"
)

// ExpiryRule returns the rule for a new transaction.
func (e External) ExpiryRule() ExpiryRule {
	if e.Checked {
		return ExpiresIfUnknown
	}
	return ExpiresAlways
}

// FirstDue returns the time after which the service first looks at a new
// transaction, unless the transaction expires earlier. It also looks at those
// with neither a check_url nor an expiry, because their kind can get a check_url.
func (e External) FirstDue() time.Duration {
	if e.Checked {
		return e.CheckAfter
	}
	return cmp.Or(e.ExpiresAfter, MaxCheckAfter)
}

// Options say how a kind behaves. Package config sets them, and GET /v1/kinds
// shows them by their JSON names. CONTRIBUTING.md lists all places that a new
// option needs. Except in answers, the zero value of each option is its
// default; see DefaultOptions.
type Options struct {
	// Messages of one topic and shard key become visible in the order of their
	// commits.
	Ordered  bool       `json:"ordered"`
	Via      Via        `json:"delivery"` // how the message gets to the broker
	Fallback Fallback   `json:"fallback"` // what happens when no half message can be stored
	Body     BodySource `json:"body"`
	// Local transactions may share a round trip with those of other requests,
	// and wait for them.
	Batch      bool `json:"batch"`
	RetainBody bool `json:"-"` // the body stays in the row when the message is visible

	// FixedTag refuses requests that give a tag other than the kind's.
	FixedTag bool `json:"fixed_tag"`

	// ResultLimit bounds the result of the local transaction, in bytes of JSON;
	// 0: DefaultResultLimit. A transaction with a larger result is refused, and
	// nothing is committed.
	ResultLimit int `json:"result_limit"`

	Messages []MessageRule `json:"messages"` // the rules from which Kind.Further is built
}

// DefaultOptions are the options of a kind that sets none.
func DefaultOptions() Options {
	return Options{Via: ViaHalf, Fallback: FallbackReject, Body: BodyPayload, ResultLimit: DefaultResultLimit}
}

// Local is the sort of a kind's local transaction.
type Local string

// The sorts of local transactions.
const (
	LocalSQL     Local = "sql"
	LocalHandler Local = "handler" // in Go
	// LocalExternal: another service decides the transaction, in its own database.
	LocalExternal Local = "external"
)

// Fallback is what happens to a request when no half message can be stored.
type Fallback string

// The fallbacks.
const (
	FallbackReject Fallback = "reject" // the request is refused
	FallbackOutbox Fallback = "outbox" // the outbox sends the message
)

// BodySource is where the body of a message comes from.
type BodySource string

// The sources of bodies.
const (
	BodyPayload BodySource = "payload"
	BodyResult  BodySource = "result" // of the local transaction; with ViaOutbox only
)

// Via says how the message of a transaction reaches the broker.
type Via string

// The ways in which a message reaches the broker.
const (
	// ViaHalf: a half message is stored before the local transaction and ended
	// after it.
	ViaHalf Via = "half"
	// ViaOutbox: after the COMMIT, the outbox reads the row and sends a normal
	// message.
	ViaOutbox Via = "outbox"
)

// DefaultResultLimit is the limit for kinds that set none, and MaxResultLimit
// the highest limit that a kind can set: the result may become the body of the
// message.
const (
	DefaultResultLimit = 64 << 10
	MaxResultLimit     = MaxMessageSize
)

// IsExternal reports whether another service decides the transactions of this kind.
func (k *Kind) IsExternal() bool { return k.Local == LocalExternal }

// NeedsResult reports whether the kind's further messages are made of the local
// transaction's result.
func (k *Kind) NeedsResult() bool { return k.Further != nil && k.Further.FromResult() }

// SendsResultFurther reports whether one of the kind's further messages has the
// result, or a part of it, as its body.
func (k *Kind) SendsResultFurther() bool {
	return slices.ContainsFunc(k.Messages, func(rule MessageRule) bool {
		return strings.HasPrefix(rule.Source(rule.Body), "/result")
	})
}

// LateBodyBytes returns the largest payload, in bytes, that a commit decision
// may bring to replace the request's; 0: none is allowed.
func (k *Kind) LateBodyBytes() int {
	if !k.IsExternal() || k.Via != ViaOutbox || k.Body == BodyResult {
		return 0
	}
	return maxLateBody
}

// ResultBytes returns the largest result in bytes. A result that becomes the
// body of a message leaves room for the properties.
func (k *Kind) ResultBytes() int {
	limit := cmp.Or(k.ResultLimit, DefaultResultLimit)
	if k.Body == BodyResult {
		limit = min(limit, maxLateBody)
	}
	return limit
}

// Schema checks payloads. Validate returns the mistakes, with pointers relative
// to the payload; there are none for a valid payload.
type Schema interface {
	Validate(payload json.RawMessage) []FieldError
	// Document returns the JSON Schema itself, for clients.
	Document() json.RawMessage
}

// Parser is a Schema that also parses payloads, so that the local transaction
// need not parse them again. ok is true only for a valid payload; then Validate
// is not called.
type Parser interface {
	Schema
	Parse(payload json.RawMessage) (value any, ok bool)
}
