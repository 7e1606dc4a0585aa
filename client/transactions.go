package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"time"
	"uuid"
)

// TransactionRequest asks the service to run a transaction.
type TransactionRequest struct {
	Kind     string `json:"kind"`
	ShardKey string `json:"shard_key"` // picks the queue
	// Payload is the input of the local transaction and the message's body: any
	// value that encodes as JSON, or a json.RawMessage, whose bytes stay as
	// they are.
	Payload any `json:"payload,omitempty"`
	// ID lets you repeat the request even after this process has died. If it is
	// empty, [Client.Submit] makes a UUIDv7.
	ID string `json:"id,omitempty"`
	// Input for the selector, in addition to the shard key.
	SelectorArg any               `json:"selector_arg,omitempty"`
	LocalArg    any               `json:"local_arg,omitempty"` // only for the local transaction
	Tag         string            `json:"tag,omitempty"`
	Keys        []string          `json:"keys,omitempty"`
	Properties  map[string]string `json:"properties,omitempty"`
	// ExpiresAfter and CheckAfter are for external kinds, and replace the
	// kind's settings: when the transaction expires, and when the service first
	// asks the participant. Both are whole milliseconds; 0 keeps the kind's
	// setting.
	ExpiresAfter time.Duration `json:"expires_after,omitempty"`
	CheckAfter   time.Duration `json:"check_after,omitempty"`

	// Header is sent with the HTTP request, for selectors that read headers,
	// and for traceparent.
	Header http.Header `json:"-"`
}

// State is the state of the local transaction.
type State string

// The states.
const (
	StatePrepared   State = "prepared" // an external participant has not decided
	StateCommitted  State = "committed"
	StateRolledBack State = "rolled_back"
	StateUnknown    State = "unknown" // the service does not know yet whether the transaction committed
)

// Delivery is the state of the message.
type Delivery string

// The states of a message.
const (
	DeliveryNone      Delivery = "none"      // there is nothing to deliver
	DeliveryPending   Delivery = "pending"   // it will become visible
	DeliveryDelivered Delivery = "delivered" // the broker has confirmed that it is visible
)

// Transaction is what the service knows about a transaction. Unknown and unset
// fields are empty, zero or nil.
type Transaction struct {
	ID        string   `json:"id"`
	Tenant    string   `json:"tenant"` // the tenant of the API key that posted the transaction; empty: none
	Kind      string   `json:"kind"`
	State     State    `json:"state"`
	Delivery  Delivery `json:"delivery"`
	ShardKey  string   `json:"shard_key"`
	Topic     string   `json:"topic"`
	Tag       string   `json:"tag"`
	Queue     *Queue   `json:"queue"`
	MessageID string   `json:"message_id"` // the message's UNIQ_KEY in RocketMQ
	Route     *Route   `json:"route"`
	// The result of the local transaction; null if there is none, and in lists.
	Result json.RawMessage `json:"result"`
	// Payload is the message's body. Only [Client.Get] returns it, and only for
	// keys with the scope read:payload; else it is nil. It is null if the
	// service no longer keeps it.
	Payload json.RawMessage `json:"payload"`
	// OtherPayload is a body that is not JSON. Payload is null then.
	OtherPayload []byte `json:"payload_base64,omitzero"`
	// Keys and Properties are those of the request. They come with the Payload.
	Keys        []string          `json:"keys,omitzero"`
	Properties  map[string]string `json:"properties,omitzero"`
	Error       *TransactionError `json:"error"`
	CreatedAt   time.Time         `json:"created_at"`
	DecidedAt   time.Time         `json:"decided_at"`
	DeliverAt   time.Time         `json:"deliver_at,omitzero"` // zero unless the message was scheduled
	DeliveredAt time.Time         `json:"delivered_at"`
	ExpiresAt   time.Time         `json:"expires_at"` // zero unless it is prepared, and has an expiry
	// All messages, the transaction's own first; nil if it has only one.
	Messages []TransactionMessage `json:"messages"`
	Replayed bool                 `json:"replayed"` // the answer repeats an earlier one
	History  []Event              `json:"history"`  // unusual events, oldest first; only [Client.Get] fills it
	// Verdict says whether the brokers have the delivered messages: "there",
	// "resent", "without_body", "expired" or "unchecked". Only
	// [Client.Redeliver] fills it.
	Verdict string `json:"verdict"`
}

// TransactionMessage is one of several messages of a transaction.
type TransactionMessage struct {
	ID          string            `json:"id"`
	Topic       string            `json:"topic"`
	ShardKey    string            `json:"shard_key"`
	Tag         string            `json:"tag"`
	Queue       *Queue            `json:"queue"` // nil until it is chosen, and in a NORMAL topic behind a proxy
	Delivery    Delivery          `json:"delivery"`
	DeliverAt   time.Time         `json:"deliver_at,omitzero"` // zero unless the message was scheduled
	DeliveredAt time.Time         `json:"delivered_at"`
	Error       *TransactionError `json:"error"` // why it is not visible yet
}

// Event is one entry of a transaction's history.
type Event struct {
	At time.Time `json:"at"`
	// Event is a name such as "parked". openapi.yaml lists the values, but
	// expect others.
	Event  string `json:"event"`
	By     string `json:"by"`     // the part of the service, or the name of the API key, that caused the event
	Detail string `json:"detail"` // a human-readable explanation
}

// Queue is one queue of a topic.
type Queue struct {
	Broker string `json:"broker"`
	ID     int    `json:"id"`
}

// Route says why a message goes to its queue.
type Route struct {
	Selector string `json:"selector"`
	Lane     string `json:"lane"`
	Reason   string `json:"reason"` // a human-readable explanation
}

// TransactionError says why a transaction was rolled back, or why its message
// is not visible yet.
type TransactionError struct {
	Code      string     `json:"code"` // one of the Reason constants
	Message   string     `json:"message"`
	Rejection *Rejection `json:"rejection"`
	// BlockedBy is the id of the earlier message of the same topic and shard
	// key for which this one waits. It is empty if there is none, or if the API
	// key may not see it.
	BlockedBy string `json:"blocked_by,omitempty"`
}

// The codes of a [TransactionError].
const (
	ReasonRejected       = "rejected"         // a business rule refused the request; the same id gets the same answer
	ReasonAbandoned      = "abandoned"        // nothing was changed, and the id may be used again
	ReasonDelayed        = "delayed"          // the service goes on trying to deliver the message
	ReasonUndeliverable  = "undeliverable"    // the broker refuses the message; only [Client.Redeliver] tries it again
	ReasonUndecided      = "undecided"        // the transaction is prepared; Message is its participant's last answer
	ReasonResultTooLarge = "result_too_large" // committed, and its result does not fit into an answer
)

// SubmitError is the error of [Client.Submit]. It wraps the last [Problem], or
// the last error of the connection.
type SubmitError struct {
	ID       string // the transaction's id; use it to call Submit again
	Attempts int
	// Unknown is true if the transaction has possibly committed, or still may.
	// To find out, call [Client.Get], or Submit with the same id. If Unknown is
	// false, nothing was changed.
	Unknown bool
	Err     error
}

func (e *SubmitError) Error() string {
	outcome := "nothing was changed"
	if e.Unknown {
		outcome = "the outcome is not known"
	}

	return fmt.Sprintf("transaction %s, after %d attempts: %s: %v", e.ID, e.Attempts, outcome, e.Err)
}

// Unwrap returns Err.
func (e *SubmitError) Unwrap() error { return e.Err }

// errUndecided stands for an answer 202: the service does not know the outcome yet.
var errUndecided = errors.New("client: the service is finding out the outcome")

// Submit runs a transaction. It returns the transaction as committed, or as
// prepared if an external participant decides. Submit repeats the same request
// while the connection breaks, while the service is away or overloaded, and
// while the service does not know the outcome.
//
// Mistakes in the request itself are found before anything is sent. All other
// errors are a *[SubmitError]. It wraps [ErrRolledBack] if an earlier request
// with this id prepared the transaction, and it was rolled back later.
func (c *Client) Submit(ctx context.Context, t TransactionRequest) (*Transaction, error) {
	if t.Payload == nil {
		return nil, errors.New(`client: the payload is nil; where null is meant, use json.RawMessage("null")`)
	}
	payload, err := marshalExact(t.Payload)
	if err != nil {
		return nil, fmt.Errorf("client: the payload: %w", err)
	}

	if t.ID == "" {
		t.ID = uuid.NewV7().String()
	}

	// The payload is added after encoding, so that its bytes stay as they are.
	t.Payload = nil
	body, err := marshal(struct {
		TransactionRequest
		ExpiresAfter string `json:"expires_after,omitempty"`
		CheckAfter   string `json:"check_after,omitempty"`
	}{t, formatDuration(t.ExpiresAfter), formatDuration(t.CheckAfter)})
	if err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}

	post := request{
		method: http.MethodPost,
		path:   "/v1/transactions",
		header: t.Header,
		body:   withField(body, "payload", payload),
	}

	submitErr := &SubmitError{ID: t.ID}
	var answer *Transaction
	submitErr.Attempts, submitErr.Err = c.retry.do(ctx, retrySubmit, func() error {
		answer = new(Transaction)
		err := c.send(ctx, post, answer)
		switch {
		case err != nil:
		case answer.State == StateUnknown:
			err = errUndecided
		case answer.State == StateRolledBack:
			err = ErrRolledBack
		}

		submitErr.Unknown = mayHaveCommitted(submitErr.Unknown, err)
		return err
	})

	if submitErr.Err != nil {
		return nil, submitErr
	}
	return answer, nil
}

// formatDuration formats a duration for the API. Zero gives the empty string.
func formatDuration(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return d.String()
}

// retrySubmit reports whether Submit may try again. A conflict is worth another
// attempt, because an earlier request with the same id may still be running.
func retrySubmit(err error) bool {
	return retryIdempotent(err) || errors.Is(err, errUndecided) || errors.Is(err, CodeConflict)
}

// mayHaveCommitted reports whether a transaction may have committed after an attempt
// that ended with err; before says whether it may have committed in an earlier
// attempt. "Nothing was changed" is about one request and says nothing about
// earlier ones. A rejection settles all of them, because each id has one
// outcome.
func mayHaveCommitted(before bool, err error) bool {
	var p *Problem
	switch {
	case err == nil, errors.Is(err, ErrRolledBack), errors.Is(err, CodeRejected), errors.Is(err, CodeIdempotencyMismatch):
		return false
	case isDialError(err):
		return before
	case errors.As(err, &p):
		unchanged := p.Code != "" && p.Code != CodeConflict && p.Code != CodeInternal
		return before || !unchanged
	default:
		return true
	}
}

// transactionPath returns the path of a transaction.
func transactionPath(id string) (string, error) {
	if id == "" || id == "." || id == ".." { // in a URL, these would lead to another endpoint
		return "", fmt.Errorf("client: %q is not an id of a transaction", id)
	}

	return "/v1/transactions/" + url.PathEscape(id), nil
}

// Get returns a transaction. An id that the service does not know is [CodeNotFound].
func (c *Client) Get(ctx context.Context, id string) (*Transaction, error) {
	return c.callTransaction(ctx, http.MethodGet, id, "")
}

// Redeliver asks the service to try once more to deliver a message that the
// broker has refused ([ReasonUndeliverable]), or to send a delivered message
// again if the broker has lost it. It returns the transaction, whose Verdict
// says what the service found. Repeating the call does no harm. If the
// transaction is not committed, the error is [CodeConflict].
func (c *Client) Redeliver(ctx context.Context, id string) (*Transaction, error) {
	return c.callTransaction(ctx, http.MethodPost, id, "/redeliver")
}

// Cancel cancels a scheduled message, or gives up a parked one, and returns its
// transaction. The reason is for the audit record. Repeating the call does no
// harm. If the message is on its way or delivered, the error is [CodeConflict].
func (c *Client) Cancel(ctx context.Context, id, reason string) (*Transaction, error) {
	path, err := transactionPath(id)
	if err != nil {
		return nil, err
	}

	body, err := marshal(map[string]string{"reason": reason})
	if err != nil {
		return nil, fmt.Errorf("client: the reason: %w", err)
	}

	return call[Transaction](ctx, c, retryIdempotent, request{
		method: http.MethodPost,
		path:   path + "/cancel",
		body:   body,
	})
}

func (c *Client) callTransaction(ctx context.Context, method, id, action string) (*Transaction, error) {
	path, err := transactionPath(id)
	if err != nil {
		return nil, err
	}

	return call[Transaction](ctx, c, retryIdempotent, request{method: method, path: path + action})
}

// call sends a request and returns its answer. It repeats the request as long as
// retryable and the client's [Retry] allow.
func call[T any](ctx context.Context, c *Client, retryable func(error) bool, r request) (*T, error) {
	var answer *T
	_, err := c.retry.do(ctx, retryable, func() error {
		answer = new(T)
		return c.send(ctx, r, answer)
	})

	if err != nil {
		return nil, err
	}
	return answer, nil
}

// Filter selects transactions. A transaction has to match all fields that are set.
type Filter struct {
	Kind          string
	Topic         string
	ShardKey      string
	State         State
	Delivery      Delivery
	CreatedAfter  time.Time // exclusive
	CreatedBefore time.Time // exclusive
	Limit         int       // the page size, up to 200
	Parked        bool      // only messages that wait for an operator
	Scheduled     bool      // only messages that wait for their time
	Key           string    // one of the message's keys
}

// Page is one page of a list.
type Page struct {
	Items      []*Transaction `json:"items"`
	NextCursor string         `json:"next_cursor"` // empty: this is the last page
}

// List returns the transactions that match the filter, newest first. It reads
// them page by page. If a page cannot be read, the list ends with the error.
// Listed transactions have no Result.
func (c *Client) List(ctx context.Context, f Filter) iter.Seq2[*Transaction, error] {
	return func(yield func(*Transaction, error) bool) {
		for cursor := ""; ; {
			page, err := c.ListPage(ctx, f, cursor)
			if err != nil {
				yield(nil, err)
				return
			}

			for _, t := range page.Items {
				if !yield(t, nil) {
					return
				}
			}

			cursor = page.NextCursor
			if cursor == "" {
				return
			}
		}
	}
}

// ListPage returns one page of a list: the first one, or the one to which the
// previous page's NextCursor leads. Only an empty NextCursor means the end: any
// page may be short, or even empty.
func (c *Client) ListPage(ctx context.Context, f Filter, cursor string) (*Page, error) {
	query := url.Values{}
	for name, value := range map[string]string{
		"kind":      f.Kind,
		"state":     string(f.State),
		"delivery":  string(f.Delivery),
		"topic":     f.Topic,
		"shard_key": f.ShardKey,
		"key":       f.Key,
		"cursor":    cursor,
	} {
		if value != "" {
			query.Set(name, value)
		}
	}

	for name, at := range map[string]time.Time{"created_after": f.CreatedAfter, "created_before": f.CreatedBefore} {
		if !at.IsZero() {
			query.Set(name, at.UTC().Format(time.RFC3339Nano))
		}
	}

	if f.Parked {
		query.Set("parked", "true")
	}
	if f.Scheduled {
		query.Set("scheduled", "true")
	}
	if f.Limit != 0 {
		query.Set("limit", strconv.Itoa(f.Limit))
	}

	return call[Page](ctx, c, retryIdempotent, request{method: http.MethodGet, path: "/v1/transactions", query: query})
}

// The reasons for which [Client.WaitDelivered] stops waiting.
var (
	ErrRolledBack    = errors.New("client: the transaction is rolled back")
	ErrUndeliverable = errors.New("client: the broker refuses the message until it is redelivered")
)

// errPending means that the message is not visible yet.
var errPending = errors.New("client: the message is not delivered yet")

// WaitDelivered asks for a transaction, in growing pauses, until its message is
// visible to consumers or the context ends. It also returns when the
// transaction is committed and has no message. The error is [ErrRolledBack],
// [ErrUndeliverable], a [Problem], or that of the context. With an error, the
// transaction is the last one that the service returned, or nil.
func (c *Client) WaitDelivered(ctx context.Context, id string) (*Transaction, error) {
	path, err := transactionPath(id)
	if err != nil {
		return nil, err
	}

	polling := Retry{Attempts: math.MaxInt, Wait: 50 * time.Millisecond, MaxWait: 5 * time.Second}
	retryable := func(err error) bool {
		return !errors.Is(err, ErrRolledBack) && !errors.Is(err, ErrUndeliverable) && retryIdempotent(err)
	}

	var latest *Transaction
	_, err = polling.do(ctx, retryable, func() error {
		t := new(Transaction)
		if err := c.send(ctx, request{method: http.MethodGet, path: path}, t); err != nil {
			return err
		}

		latest = t
		return t.deliveryError()
	})

	return latest, err
}

// deliveryError returns nil if there is nothing to wait for, or the reason to wait
// or to give up.
func (t *Transaction) deliveryError() error {
	switch {
	case t.State == StateRolledBack:
		return ErrRolledBack
	case t.State == StateCommitted && t.Delivery != DeliveryPending:
		return nil
	case t.Error != nil && t.Error.Code == ReasonUndeliverable:
		return ErrUndeliverable
	default:
		return errPending
	}
}
