package published

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
)

// abandonedTopics finds the topics that dead processes were sending.
const abandonedTopics = `SELECT array_agg(topic) FROM txsvc.sending_topics() WHERE until < clock_timestamp()`

// AdoptPublished takes over the messages that dead processes were sending, and
// makes them pending transactions, because they may be visible. It returns how
// many. A topic that fails does not hold up the others.
func (m *Messages) AdoptPublished(ctx context.Context) (adopted int64, err error) {
	topics, err := postgres.Value[[]string](ctx, m.db, abandonedTopics)
	if err != nil {
		return 0, fmt.Errorf("looking for published messages of a process that is gone: %w", err)
	}

	for _, topic := range topics {
		var n int64
		adoptErr := m.writeRows(ctx, []string{topic}, postgres.LongTimeout,
			func(ctx context.Context, conn sessions.Conn) error {
				options := pgx.TxOptions{IsoLevel: pgx.ReadCommitted}
				return pgx.BeginTxFunc(ctx, conn, options, func(tx pgx.Tx) (err error) {
					n, err = m.adopt(ctx, tx, topic)
					return err
				})
			})
		if adoptErr != nil {
			err = errors.Join(err, fmt.Errorf("taking over published messages of topic %s: %w", topic, adoptErr))
			continue
		}
		adopted += n
	}
	return adopted, err

}

// setIdleTimeout ends the transaction of a process that stands still for $1
// milliseconds.
const setIdleTimeout = `SELECT set_config('idle_in_transaction_session_timeout', $1::bigint::text, true)`

// selectAbandoned returns the messages of a topic that a dead process was sending.
const selectAbandoned = `SELECT sender, places, routes, brokers, queues, selectors, reasons FROM txsvc.sending
	WHERE topic = $1 AND places IS NOT NULL AND until < clock_timestamp() FOR UPDATE SKIP LOCKED`

func (m *Messages) adopt(ctx context.Context, tx pgx.Tx, topic string) (adopted int64, err error) {
	batch := &pgx.Batch{}
	batch.Queue(postgres.FixedPlans)
	batch.Queue(postgres.AllowLong) // the batch may have been too large for its sender
	batch.Queue(setIdleTimeout, m.db.Timing().StatementTimeout.Milliseconds())
	if err := tx.SendBatch(ctx, batch).Close(); err != nil {
		return 0, err
	}

	var token string
	var r routes
	err = tx.QueryRow(ctx, selectAbandoned, topic).Scan(&token, &r.places, &r.numbers, &r.brokers, &r.queues,
		&r.selectors, &r.reasons)
	if errors.Is(err, pgx.ErrNoRows) { // another process has adopted them
		return 0, nil
	}
	if err != nil {
		return 0, err
	}

	r.dropUnrouted()
	n := len(r.places)
	args := slices.Concat([]any{topic}, r.args(), []any{
		slices.Repeat([]bool{true}, n), make([]bool, n), make([]string, n), token,
	})

	batch = &pgx.Batch{}
	batch.Queue(moveToPending, args...).Exec(func(tag pgconn.CommandTag) error {
		adopted = tag.RowsAffected()
		return nil
	})
	batch.Queue(endSending, []string{topic}, []string{token})

	err = tx.SendBatch(ctx, batch).Close()
	return adopted, err
}
