package txsvc

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/txn"
)

// Message is a further message of a transaction. Its property TX_PARENT tells
// consumers the transaction's id.
type Message struct {
	Topic       string
	ShardKey    string // picks the queue
	Body        []byte
	Tag         string            // empty: none
	Keys        []string          // further keys of RocketMQ's index, after the message's id
	Properties  map[string]string // names that RocketMQ or txsvc use are refused
	SelectorArg json.RawMessage   // nil: none

	// ID is your own id for the message, with which a later transaction can
	// [Cancel] it. If it is empty, the id is generated.
	ID string
	// Delay schedules the message for this long from now, on the database's clock.
	Delay time.Duration
	// DeliverAt schedules the message for a time. A past time means now. Set at
	// most one of Delay and DeliverAt, and at most ten years ahead.
	DeliverAt time.Time
}

// schedule returns when the message is due, or nil if it is sent after the commit.
func (m *Message) schedule() *txn.Schedule {
	switch {
	case !m.DeliverAt.IsZero():
		return &txn.Schedule{At: new(m.DeliverAt), Delay: m.Delay}
	case m.Delay != 0:
		return &txn.Schedule{Delay: m.Delay}
	default:
		return nil
	}
}

func (m *Message) toFurtherMessage() txn.FurtherMessage {
	return txn.FurtherMessage{
		ID:          m.ID,
		Topic:       m.Topic,
		ShardKey:    m.ShardKey,
		Labels:      txn.Labels{Tag: m.Tag, Keys: m.Keys, Properties: m.Properties},
		SelectorArg: m.SelectorArg,
		Body:        m.Body,
		Schedule:    m.schedule(),
	}
}

const (
	publishSQL = `SELECT txsvc.publish($1::text, $2::text, $3::bytea,
		nullif($4::text, ''), $5::text[], $6::jsonb, $7::jsonb, nullif($8::text, ''))`
	scheduleSQL = `SELECT txsvc.schedule($1::text, $2::text, $3::bytea,
		coalesce($9::timestamptz, pg_catalog.clock_timestamp() + $10::interval),
		nullif($4::text, ''), $5::text[], $6::jsonb, $7::jsonb, nullif($8::text, ''))`
)

// Publish adds a message to the transaction tx, and returns the message's id. It
// calls the database's function txsvc.publish, or txsvc.schedule if the message
// has a Delay or a DeliverAt. So it works in [Plan].Run, and in any other
// transaction of the service's database.
func Publish(ctx context.Context, tx pgx.Tx, m Message) (id string, err error) {
	if m.Delay != 0 && !m.DeliverAt.IsZero() {
		return "", errors.New("the message has both Delay and DeliverAt")
	}

	var properties map[string]string // NULL if there are none
	if len(m.Properties) > 0 {
		properties = m.Properties
	}

	var selectorArg *string
	if m.SelectorArg != nil {
		selectorArg = new(string(m.SelectorArg))
	}

	query := publishSQL
	args := []any{m.Topic, m.ShardKey, m.Body, m.Tag, m.Keys, properties, selectorArg, m.ID}
	if schedule := m.schedule(); schedule != nil {
		at, delay := schedule.Args()
		query = scheduleSQL
		args = append(args, at, delay)
	}

	err = tx.QueryRow(ctx, query, args...).Scan(&id)

	return id, err
}

// Cancel cancels a scheduled message in the transaction tx, like the database's
// function txsvc.cancel. It returns true if the message will never be sent,
// provided that tx commits. It returns false if the message is already on its
// way, unknown, or not the caller's.
//
// After true, tx can use the id again, which moves or replaces the message.
func Cancel(ctx context.Context, tx pgx.Tx, id string) (cancelled bool, err error) {
	err = tx.QueryRow(ctx, `SELECT txsvc.cancel($1::text)`, id).Scan(&cancelled)

	return cancelled, err
}
