package reply

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/txsvc/txsvc/internal/txn"
)

// CodeMethodNotAllowed is the only problem code that package txn does not
// define, because it is about HTTP.
const CodeMethodNotAllowed txn.Code = "method_not_allowed"

// problemType has the HTTP status and the problem title for an error code.
type problemType struct {
	Status int
	title  string
	Code   txn.Code // the code that clients see; empty: the error's own code
}

// problemTypes is the only table that gives codes their status. openapi.yaml lists
// the codes that clients see. In the answer to a POST of a transaction, the
// statuses 400, 413, 415, 429 and 503 promise that this request has changed
// nothing and never will; see docs/guarantees.md.
var problemTypes = map[txn.Code]problemType{
	txn.CodeInvalidRequest:      {http.StatusBadRequest, "The request is not valid", ""},
	txn.CodeUnauthenticated:     {http.StatusUnauthorized, "No valid key", ""},
	txn.CodeForbidden:           {http.StatusForbidden, "Forbidden", ""},
	txn.CodeNotFound:            {http.StatusNotFound, "Not found", ""},
	txn.CodeUnknownKind:         {http.StatusNotFound, "Unknown kind", ""},
	CodeMethodNotAllowed:        {http.StatusMethodNotAllowed, "Method not allowed", ""},
	txn.CodeConflict:            {http.StatusConflict, "Conflict with another request", ""},
	txn.CodePayloadTooLarge:     {http.StatusRequestEntityTooLarge, "Payload too large", ""},
	txn.CodeUnsupportedMedia:    {http.StatusUnsupportedMediaType, "Unsupported media type", ""},
	txn.CodeRejected:            {http.StatusUnprocessableEntity, "Rejected by the local transaction", ""},
	txn.CodeIdempotencyMismatch: {http.StatusUnprocessableEntity, "Id used for another request", ""},
	txn.CodeOverloaded:          {http.StatusServiceUnavailable, "Overloaded", ""},
	txn.CodeKeyOverloaded:       {http.StatusTooManyRequests, "Overloaded", txn.CodeOverloaded},
	txn.CodeBrokerUnavailable:   {http.StatusServiceUnavailable, "Broker unavailable", ""},
	txn.CodeUnconfirmed:         {http.StatusGatewayTimeout, "Not confirmed by the broker", ""},
	txn.CodeDatabaseUnavailable: {http.StatusServiceUnavailable, "Database unavailable", ""},
	txn.CodeKeysUnavailable:     {http.StatusServiceUnavailable, "Keys unavailable", ""},
	txn.CodeInternal:            {http.StatusInternalServerError, "Internal error", ""},
}

// Problem is the schema Problem of openapi.yaml (RFC 9457).
type Problem struct {
	Type      string           `json:"type"`
	Title     string           `json:"title"`
	Status    int              `json:"status"`
	Detail    string           `json:"detail"`
	Code      txn.Code         `json:"code"`
	RequestID string           `json:"request_id"`
	Errors    []fieldErrorJSON `json:"errors,omitempty"`
	Rejection *rejectionJSON   `json:"rejection,omitempty"`
	Final     *bool            `json:"final,omitempty"` // only with the code rejected
	// State is the state that an earlier decision gave the transaction. It is
	// set only with the code conflict.
	State txn.State `json:"state,omitempty"`
	// TransactionID is set if a row stores this outcome, so that a client that
	// gave no id can read the transaction.
	TransactionID string `json:"transaction_id,omitempty"`
	// MessageIDs are the ids of messages that the broker may have stored.
	MessageIDs []string `json:"message_ids,omitempty"`
}

type fieldErrorJSON struct {
	Pointer string `json:"pointer"`
	Message string `json:"message"`
}

// errInternal is the answer to every unexpected error. Only the log has the cause.
var errInternal = txn.Errorf(txn.CodeInternal,
	"an internal error occurred; the log has the cause under this request_id")

// ErrNothingHere is the answer for a path without a route or a file.
var ErrNothingHere = txn.Errorf(txn.CodeNotFound, "nothing is served at this path")

// MaxFieldErrors is the largest number of mistakes that one answer lists.
const MaxFieldErrors = 32

// ErrorAnswer is the answer to one error.
type ErrorAnswer struct {
	problemType
	Err *txn.Error
}

// AnswerTo returns the answer to an error. Unexpected errors become errInternal.
func AnswerTo(err error) ErrorAnswer {
	e, ok := errors.AsType[*txn.Error](err)
	if !ok || e.Code == txn.CodeInternal {
		e = errInternal
	}

	answer, known := problemTypes[e.Code]
	if !known {
		return ErrorAnswer{problemTypes[txn.CodeInternal], errInternal}
	}

	return ErrorAnswer{answer, e}
}

// Fail answers with a problem document, and records the error for the log.
func Fail(w http.ResponseWriter, err error) {
	if rec, ok := w.(*Recorder); ok {
		rec.Err = err
	}

	answer := AnswerTo(err)
	if c, ok := errors.AsType[*Challenge](err); ok {
		w.Header().Set("WWW-Authenticate", c.Header)
	}

	overloaded := answer.Status == http.StatusTooManyRequests || answer.Status == http.StatusServiceUnavailable
	temporaryConflict := answer.Status == http.StatusConflict && answer.Err.RetryAfter > 0
	if overloaded || temporaryConflict {
		w.Header().Set("Retry-After", retryAfter(answer.Err.RetryAfter))
	}
	if answer.Err.Replayed {
		SetReplayed(w.Header())
	}

	if err := WriteJSON(w, answer.Status, typeProblem, ProblemOf(w, answer)); err != nil {
		w.WriteHeader(http.StatusInternalServerError)
	}
}

// ProblemOf returns the problem document of an error.
func ProblemOf(w http.ResponseWriter, answer ErrorAnswer) Problem {
	var id, tenant string
	if rec, ok := w.(*Recorder); ok {
		id = rec.RequestID
		tenant = rec.Tenant
	}

	e := answer.Err
	code := answer.Err.Code
	if answer.Code != "" {
		code = answer.Code
	}

	problem := Problem{
		Type:          "urn:txsvc:problem:" + string(code),
		Title:         answer.title,
		Status:        answer.Status,
		Detail:        Clip(e.Detail),
		Code:          code,
		RequestID:     id,
		Errors:        fieldErrors(e.Fields),
		Rejection:     rejectionOf(e.Rejection),
		State:         e.State,
		TransactionID: txn.ClientID(tenant, e.TransactionID),
		MessageIDs:    e.MessageIDs,
	}

	if e.Code == txn.CodeRejected {
		problem.Final = &e.Final
	}

	return problem
}

// retryAfter returns whole seconds, rounded up. It never returns 0, which would
// tell clients to retry at once.
func retryAfter(d time.Duration) string {
	return strconv.Itoa(max(1, int((d+time.Second-1)/time.Second)))
}

func fieldErrors(fields []txn.FieldError) []fieldErrorJSON {
	fields = fields[:min(len(fields), MaxFieldErrors)]

	out := make([]fieldErrorJSON, 0, len(fields))
	for _, f := range fields {
		out = append(out, fieldErrorJSON{ClipPointer(f.Pointer), Clip(f.Message)})
	}

	return out
}

// maxEchoedLength is how much of a request's text an answer repeats, in bytes.
const maxEchoedLength = 1024

// Clip shortens a text that is too long, without cutting a character in two.
func Clip(text string) string {
	if len(text) <= maxEchoedLength {
		return text
	}
	return strings.ToValidUTF8(text[:maxEchoedLength], "") + "…"
}

// ClipPointer cuts a JSON Pointer to at most maxEchoedLength bytes. It removes whole
// segments, so the result points to an enclosing value.
func ClipPointer(pointer string) string {
	for len(pointer) > maxEchoedLength {
		pointer = pointer[:max(strings.LastIndexByte(pointer, '/'), 0)]
	}
	return pointer
}

// Challenge is an error whose answer tells the client, in the header
// WWW-Authenticate, what it needs (RFC 6750, section 3).
type Challenge struct {
	Cause  *txn.Error
	Header string
}

// Error returns the error's text without the header.
func (c *Challenge) Error() string { return c.Cause.Error() }

// Unwrap returns the error without the header.
func (c *Challenge) Unwrap() error { return c.Cause }
