package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Message is a message that the service has published.
type Message struct {
	TxID     string // the transaction's id; empty without a transaction
	ShardKey string
	Body     []byte
}

// Inbox deals with each message once. It is safe for concurrent use.
type Inbox struct {
	DB *pgxpool.Pool
	// Group is the consumer group. Groups share the tables, but not their rows.
	Group string
	// Handle does the consumer's work in the transaction. An error of the
	// message itself (see Poison) sets the message aside.
	Handle func(ctx context.Context, tx pgx.Tx, m Message) error
}

// Poison is an error that the message itself causes, so trying again cannot help.
type Poison struct{ Reason string }

// Error returns the reason.
func (p *Poison) Error() string { return p.Reason }

// Receive deals with a message, unless it was dealt with before. A message that
// cannot be dealt with is set aside, and so are the later ones of its key.
// After an error nothing was changed, and the message has to be tried again.
// id is RocketMQ's message id, which all copies share. digest tells apart
// different messages with the same id, and may be empty.
func (i *Inbox) Receive(ctx context.Context, topic, id, digest string, m Message) error {
	return pgx.BeginFunc(ctx, i.DB, func(tx pgx.Tx) error {
		var first bool
		err := tx.QueryRow(ctx, `select txsvc_inbox.is_new($1, $2, $3, $4)`, i.Group, topic, id, digest).Scan(&first)
		if err != nil || !first { // a copy, or a message that was not acknowledged
			return err
		}

		// The lock keeps Retry from ending before it sees this message behind
		// the others.
		behind, err := tx.Exec(ctx, `select from inbox_aside where consumer_group = $1 and shard_key = $2 for share`,
			i.Group, m.ShardKey)
		if err != nil {
			return err
		}
		if behind.RowsAffected() > 0 {
			return i.setAside(ctx, tx, m, "an earlier message of its key is set aside")
		}

		err = i.handle(ctx, tx, m)
		if reason, ok := poisonReason(err); ok {
			return i.setAside(ctx, tx, m, reason)
		}
		return err
	})
}

// Retry handles the messages that were set aside, in their order, and returns
// how many succeeded. A message that fails again stays aside, together with the
// later messages of its key. Retry may run while new messages arrive.
func (i *Inbox) Retry(ctx context.Context) (done int, err error) {
	for {
		n, err := i.retry(ctx)
		done += n
		if n == 0 || err != nil {
			return done, err
		}
	}
}

// asideMessage is a row of inbox_aside.
type asideMessage struct {
	Place int64
	Message
}

// retry makes one pass over the messages that are set aside.
func (i *Inbox) retry(ctx context.Context) (done int, err error) {
	rows, err := i.DB.Query(ctx,
		`select place, tx_id, shard_key, body from inbox_aside where consumer_group = $1 order by place`, i.Group)
	if err != nil {
		return 0, err
	}
	messages, err := pgx.CollectRows(rows, pgx.RowToStructByPos[asideMessage])
	if err != nil {
		return 0, err
	}

	stuck := make(map[string]bool)
	for _, m := range messages {
		if stuck[m.ShardKey] {
			continue
		}

		err := pgx.BeginFunc(ctx, i.DB, func(tx pgx.Tx) error {
			gone, err := tx.Exec(ctx, `delete from inbox_aside where place = $1`, m.Place)
			if err != nil || gone.RowsAffected() == 0 { // another Retry was faster
				return err
			}
			return i.handle(ctx, tx, m.Message)
		})
		if _, ok := poisonReason(err); ok {
			stuck[m.ShardKey] = true
			continue
		}

		if err != nil {
			return done, err
		}
		done++
	}
	return done, nil
}

// handle works in a savepoint, so that its changes can be undone without the
// note in the inbox.
func (i *Inbox) handle(ctx context.Context, tx pgx.Tx, m Message) error {
	return pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return i.Handle(ctx, tx, m) })
}

func (i *Inbox) setAside(ctx context.Context, tx pgx.Tx, m Message, reason string) error {
	_, err := tx.Exec(ctx, `insert into inbox_aside (consumer_group, tx_id, shard_key, body, reason)
		values ($1, $2, $3, $4, $5)`, i.Group, m.TxID, m.ShardKey, m.Body, reason)
	return err
}

// poisonReason reports whether the message itself caused the error: a Poison,
// an invalid value or a violated constraint. Other errors, such as an
// unreachable database, are temporary.
func poisonReason(err error) (reason string, ok bool) {
	if p, ok := errors.AsType[*Poison](err); ok {
		return p.Reason, true
	}

	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		if class := e.Code[:2]; class == "22" || class == "23" || strings.HasPrefix(e.Code, "P0") {
			return fmt.Sprintf("%s (SQLSTATE %s)", e.Message, e.Code), true
		}
	}
	return "", false
}
