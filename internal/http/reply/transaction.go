package reply

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/txsvc/txsvc/internal/auth/access"
	"github.com/txsvc/txsvc/internal/txn"
)

// failureJSON says why a transaction was rolled back, or why its message is not
// visible.
type failureJSON struct {
	Code      txn.Code       `json:"code"`
	Message   string         `json:"message"`
	Rejection *rejectionJSON `json:"rejection"`
	BlockedBy string         `json:"blocked_by,omitzero"`
}

// rejectionJSON names the rule that refused a transaction. A constraint is a
// name in the schema, and never a value.
type rejectionJSON struct {
	SQLState   Optional `json:"sqlstate"`
	Constraint Optional `json:"constraint"`
	// Left out if empty, so that answers of stored rejections do not change.
	Reason string `json:"reason,omitzero"`
}

// Codes that occur only inside a transaction, and never as the code of a problem.
const (
	codeAbandoned     txn.Code = "abandoned"
	codeDelayed       txn.Code = "delayed"
	codeUndeliverable txn.Code = "undeliverable"
	codeUndecided     txn.Code = "undecided" // the participant of a prepared transaction has not decided
	// The result of a committed transaction does not fit into an answer.
	codeResultTooLarge txn.Code = "result_too_large"
)

// AppendTransaction appends a transaction as the schema Transaction of
// openapi.yaml. Its required fields are null if they are not set. The code does
// not use json.Marshal, which takes about 2 µs longer, because every request needs
// it.
func AppendTransaction(b []byte, who *access.Principal, t *txn.Transaction) []byte {
	state := t.State
	if t.Abandoned {
		state = txn.StateRolledBack
	}

	b = AppendText(append(b, `{"id":`...), t.ClientID())
	b = AppendOptional(append(b, `,"tenant":`...), t.Tenant)
	b = AppendOptional(append(b, `,"kind":`...), t.Kind)
	b = AppendText(append(b, `,"state":`...), string(state))

	delivery, deliveredAt := t.OverallDelivery()
	b = appendDelivery(b, delivery, t.DeliverAt)

	b = AppendOptional(append(b, `,"shard_key":`...), t.ShardKey)
	b = AppendOptional(append(b, `,"topic":`...), t.Topic)
	b = AppendOptional(append(b, `,"tag":`...), t.Tag)
	b = appendQueue(append(b, `,"queue":`...), t.Route.Queue)
	b = AppendOptional(append(b, `,"message_id":`...), t.MessageID)
	b = appendRoute(append(b, `,"route":`...), &t.Route)

	result := t.Result
	if t.ResultIsBody && !who.May(access.ScopeReadPayload) {
		result = nil
	}
	b = appendResult(append(b, `,"result":`...), result)
	b = appendFailure(append(b, `,"error":`...), failureOf(who, t))

	b = appendInstant(append(b, `,"created_at":`...), t.CreatedAt)
	b = appendInstant(append(b, `,"decided_at":`...), t.DecidedAt)
	b = appendInstant(append(b, `,"delivered_at":`...), deliveredAt)
	b = appendInstant(append(b, `,"expires_at":`...), t.ExpiresAt)

	if t.Further != nil {
		b = appendMessages(append(b, `,"messages":`...), who, t)
	}
	if t.Payload != nil {
		b = appendContent(b, t)
	}
	b = strconv.AppendBool(append(b, `,"replayed":`...), t.Replayed)
	if t.Verdict != "" {
		b = AppendText(append(b, `,"verdict":`...), string(t.Verdict))
	}
	if t.History != nil {
		b = appendHistory(append(b, `,"history":`...), t.History)
	}

	return append(b, '}')
}

// appendContent appends the fields for those who may see the payload.
func appendContent(b []byte, t *txn.Transaction) []byte {
	b = appendResult(append(b, `,"payload":`...), t.Payload)
	if t.OtherPayload != nil {
		b = base64.StdEncoding.AppendEncode(append(b, `,"payload_base64":"`...), t.OtherPayload)
		b = append(b, '"')
	}

	if len(t.Keys) > 0 {
		keys, _ := json.Marshal(t.Keys, Lenient) // strings only: cannot fail
		b = append(append(b, `,"keys":`...), keys...)
	}
	if len(t.Properties) > 0 {
		properties, _ := json.Marshal(t.Properties, Lenient, json.Deterministic(true))
		b = append(append(b, `,"properties":`...), properties...)
	}

	return b
}

// appendDelivery appends the field delivery, and deliver_at if the message was
// scheduled. The API has no delivery "scheduled", so that is pending.
func appendDelivery(b []byte, delivery txn.Delivery, deliverAt time.Time) []byte {
	if delivery == txn.DeliveryScheduled {
		delivery = txn.DeliveryPending
	}
	b = AppendText(append(b, `,"delivery":`...), string(delivery))

	if deliverAt.IsZero() {
		return b
	}

	return appendInstant(append(b, `,"deliver_at":`...), deliverAt)
}

func appendHistory(b []byte, events []txn.Event) []byte {
	b = append(b, '[')
	for i, e := range events {
		if i > 0 {
			b = append(b, ',')
		}

		b = appendInstant(append(b, `{"at":`...), e.At)
		b = AppendText(append(b, `,"event":`...), string(e.Kind))
		b = AppendOptional(append(b, `,"by":`...), e.By)
		b = AppendOptional(append(b, `,"detail":`...), e.Detail)
		b = append(b, '}')
	}

	return append(b, ']')
}

// appendQueue appends null if no queue was chosen, or if a proxy picks it.
func appendQueue(b []byte, q txn.Queue) []byte {
	if !q.IsKnown() {
		return append(b, "null"...)
	}

	b = AppendText(append(b, `{"broker":`...), q.Broker)
	b = strconv.AppendInt(append(b, `,"id":`...), int64(q.ID), 10)
	return append(b, '}')
}

// appendRoute appends null if the message has no route yet.
func appendRoute(b []byte, r *txn.Route) []byte {
	if r.Queue.Broker == "" {
		return append(b, "null"...)
	}

	b = AppendText(append(b, `{"selector":`...), r.Selector)
	b = AppendOptional(append(b, `,"lane":`...), r.Lane)
	b = AppendText(append(b, `,"reason":`...), r.Reason)
	return append(b, '}')
}

// appendResult appends the result as JSON. It never fails, because the client
// must learn the outcome in any case: JSON with more than the 10,000 levels of
// jsontext is copied unchanged.
func appendResult(b, result []byte) []byte {
	if result == nil {
		return append(b, "null"...)
	}

	formatted, err := jsontext.AppendFormat(b, result, Lenient)
	if err != nil {
		return append(b, bytes.ToValidUTF8(result, []byte("\ufffd"))...)
	}

	return formatted
}

func appendFailure(b []byte, f *failureJSON) []byte {
	if f == nil {
		return append(b, "null"...)
	}

	encoded, _ := json.Marshal(f, Lenient) // strings only: cannot fail
	return append(b, encoded...)
}

func failureOf(who *access.Principal, t *txn.Transaction) *failureJSON {
	own := ownMessage(t)
	late := cmp.Or(delayReason(who, &own), furtherDelayReason(who, t))

	switch {
	case t.Abandoned:
		return &failureJSON{
			Code: codeAbandoned,
			Message: "the request ended before its local transaction committed, and nothing was changed; " +
				"its id may be used again",
		}
	case t.Rejection != nil:
		return &failureJSON{Code: txn.CodeRejected, Message: t.Rejection.Detail(), Rejection: rejectionOf(t.Rejection)}
	case late != nil:
		return late
	case t.State == txn.StatePrepared && t.PendingReason != "":
		return &failureJSON{Code: codeUndecided, Message: t.PendingReason}
	case t.ResultTooLarge > 0:
		return &failureJSON{
			Code:    codeResultTooLarge,
			Message: fmt.Sprintf("the result has %d bytes, which is too large for an answer", t.ResultTooLarge),
		}
	default:
		return nil
	}
}

func rejectionOf(r *txn.Rejection) *rejectionJSON {
	if r == nil {
		return nil
	}
	return &rejectionJSON{SQLState: Optional(r.SQLState), Constraint: Optional(r.Constraint), Reason: r.Reason}
}

// WriteTransaction answers with the transaction.
func WriteTransaction(w http.ResponseWriter, r *http.Request, status int, t *txn.Transaction) {
	Write(w, status, TypeJSON, AppendTransaction(make([]byte, 0, UsualSize(t)), access.Of(r.Context()), t))
}

// UsualSize estimates the bytes that AppendTransaction appends for a transaction
// without an error, further messages or history. An estimate that is too low costs
// a copy of the answer.
func UsualSize(t *txn.Transaction) int {
	const namesAndTimes = 396
	return namesAndTimes + len(t.ID) + len(t.Kind) + len(t.ShardKey) + len(t.Topic) + len(t.Tag) + len(t.MessageID) +
		len(t.Route.Queue.Broker) + len(t.Route.Selector) + len(t.Route.Reason) + len(t.Result) + len(t.Payload)
}
