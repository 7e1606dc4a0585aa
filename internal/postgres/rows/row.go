package rows

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres/stmt"
	"github.com/txsvc/txsvc/internal/postgres/watermarks"
	"github.com/txsvc/txsvc/internal/txn"
)

// Of returns the transaction that the row of a decided attempt describes.
func Of(a *txn.Attempt, state txn.State, decidedAt time.Time) *txn.Transaction {
	t := &txn.Transaction{
		ID:          a.Request.ID,
		Tenant:      a.Request.Tenant,
		Kind:        a.Kind.Name,
		State:       state,
		Delivery:    txn.DeliveryNone,
		ShardKey:    a.Request.ShardKey,
		Topic:       a.Kind.Topic,
		Tag:         a.Request.Tag,
		Keys:        a.Request.Keys,
		Properties:  a.Request.Properties,
		Route:       a.Route,
		MessageID:   a.Half.UniqKey,
		CreatedAt:   Stamp(a.CreatedAt),
		DecidedAt:   Stamp(decidedAt),
		Fingerprint: a.Fingerprint,
		Ordered:     a.Kind.Ordered,
	}
	if state == txn.StateCommitted {
		t.Delivery = txn.DeliveryPending
	}

	return t
}

// Stamp truncates a time to PostgreSQL's precision, so that the first answer to
// a request has the same times as later answers, which are read from the row.
func Stamp(t time.Time) time.Time { return t.UTC().Truncate(time.Microsecond) }

// decidedArgs returns the arguments of replace and refuse. Only a row with a
// message to deliver gets the body and the lease.
func decidedArgs(a *txn.Attempt, t *txn.Transaction, lease time.Duration) (stmt.Args, error) {
	args, err := AttemptArgs(a)
	if err != nil {
		return nil, err
	}

	args["state"] = string(t.State)
	args["delivery"] = string(t.Delivery)
	args["result"] = JSON(t.Result)

	args["lease"] = lease
	if t.Delivery != txn.DeliveryPending {
		args["lease"] = nil
		args["body"] = nil
	}

	args["rejection"] = nil
	if t.Rejection != nil {
		encoded, err := json.Marshal(t.Rejection)
		if err != nil {
			return nil, fmt.Errorf("encoding the rejection: %w", err)
		}
		args["rejection"] = string(encoded)
	}

	return args, nil
}

func propertiesOf(a *txn.Attempt) (any, error) {
	if len(a.Request.Properties) == 0 {
		return nil, nil //nolint:nilnil // NULL
	}

	encoded, err := json.Marshal(a.Request.Properties)
	if err != nil {
		return nil, fmt.Errorf("encoding the properties: %w", err)
	}
	return string(encoded), nil
}

// bodyOf returns the stored body of the message, or NULL if the result is the body.
func bodyOf(a *txn.Attempt) any {
	if a.Kind.Body == txn.BodyResult {
		return nil
	}
	return []byte(a.Request.Payload)
}

func orNull(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// JSON converts an argument of type json. Missing JSON becomes NULL.
func JSON(raw json.RawMessage) any {
	if raw == nil {
		return nil
	}
	return string(raw)
}

// scanRow reads the columns that selectRow and the lists share, and any further
// columns into more. doubtful says that a crash of the database may still undo the row.
func scanRow(row pgx.Row, more ...any) (t *txn.Transaction, doubtful bool, err error) {
	t = new(txn.Transaction)
	var result *string
	var rejection, properties, times, further []byte
	var decided, delivered, expires, deliverAt *time.Time
	err = row.Scan(append([]any{
		&t.ID, &t.Tenant, &t.Kind, &t.State, &t.Delivery, &times,
		&t.Abandoned, &t.ShardKey, &t.Topic, &t.Tag,
		&t.Route.Queue.Broker, &t.Route.Queue.ID, &t.Route.Selector, &t.Route.Reason, &t.MessageID,
		&t.CreatedAt, &decided, &delivered, &expires, &t.Ordered,
		&t.Parked, &t.Fingerprint, &further, &deliverAt,
		&t.Keys, &properties, &result, &t.ResultTooLarge, &rejection, &t.PendingReason, &doubtful,
	}, more...)...)
	if err != nil {
		return nil, false, err
	}

	t.Route.Selector, t.Route.Lane = SelectorOf(t.Route.Selector)
	if result != nil {
		t.Result = json.RawMessage(*result)
	}
	if rejection != nil {
		t.Rejection = new(txn.Rejection)
		if err := json.Unmarshal(rejection, t.Rejection); err != nil {
			return nil, false, fmt.Errorf("decoding the rejection: %w", err)
		}
	}
	if properties != nil {
		if err := json.Unmarshal(properties, &t.Properties); err != nil {
			return nil, false, fmt.Errorf("decoding the properties: %w", err)
		}
	}
	t.Further, err = ScanFurther(further)
	if err != nil {
		return nil, false, err
	}

	t.CreatedAt = t.CreatedAt.UTC()
	t.DecidedAt = utc(decided)
	t.DeliveredAt = utc(delivered)
	t.ExpiresAt = utc(expires)
	t.DeliverAt = utc(deliverAt)

	if t.Delivery == txn.DeliveryScheduled {
		t.DecidedAt = t.CreatedAt // the row has none, so that retention keeps it
	}
	if t.Delivery == txn.DeliveryDelivered && t.DeliveredAt.IsZero() {
		t.DeliveredAt = watermarks.VisibleAt(times, t.CreatedAt)
	}

	return t, doubtful, nil
}

func utc(t *time.Time) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.UTC()
}

// laneMark separates selector and lane in the column selector. Lanes have no
// column of their own, because it would cost every row, and few have a lane.
const laneMark = ":"

// SelectorOf splits the column selector; see SelectorText.
func SelectorOf(text string) (selector, lane string) {
	selector, lane, _ = strings.Cut(text, laneMark)
	return selector, lane
}

// SelectorText returns the value of the column selector.
func SelectorText(r txn.Route) string {
	if r.Lane == "" {
		return r.Selector
	}
	return r.Selector + laneMark + r.Lane
}

// AttemptArgs returns the columns of an attempt's row that do not depend on its
// outcome, by name.
func AttemptArgs(a *txn.Attempt) (stmt.Args, error) {
	properties, err := propertiesOf(a)
	if err != nil {
		return nil, err
	}

	r := &a.Request
	return stmt.Args{
		"id":                r.ID,
		"tenant":            orNull(r.Tenant),
		"kind":              a.Kind.Name,
		"path":              a.Kind.Path,
		"fingerprint":       []byte(a.Fingerprint),
		"created_at":        Stamp(a.CreatedAt),
		"topic":             a.Kind.Topic,
		"shard_key":         r.ShardKey,
		"ordered":           a.Kind.Ordered,
		"tag":               r.Tag,
		"keys":              r.Keys,
		"properties":        properties,
		"traceparent":       orNull(r.Traceparent),
		"body":              bodyOf(a),
		"broker":            a.Route.Queue.Broker,
		"queue_id":          a.Route.Queue.ID,
		"selector":          SelectorText(a.Route),
		"reason":            a.Route.Reason,
		"outbox":            a.Via == txn.ViaOutbox,
		"uniq_key":          a.Half.UniqKey,
		"commit_log_offset": a.Half.CommitLogOffset,
		"queue_offset":      a.Half.QueueOffset,
	}, nil
}
