package published

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/sessions"
	"github.com/txsvc/txsvc/internal/postgres/stmt"
)

// abandonedTopics finds the topics that dead processes were sending.
var abandonedTopics = stmt.New(`SELECT topic FROM {batches(@scans)} AS b WHERE until < statement_timestamp()`)

// AdoptPublished takes over the messages that dead processes were sending, and
// makes them pending transactions, because they may be visible. It returns how
// many. A topic that fails does not hold up the others.
func (m *Messages) AdoptPublished(ctx context.Context) (adopted int64, err error) {
	topics, err := postgres.CollectFixed(ctx, m.db, pgx.RowTo[string], abandonedTopics,
		stmt.Args{"scans": m.db.Floors().ScansFromFront()})
	if err != nil {
		return 0, fmt.Errorf("looking for the batches of dead processes: %w", err)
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
	err = tx.QueryRow(ctx, selectAbandoned, stmt.Args{"topic": topic}).
		Scan(&token, &r.seqs, &r.numbers, &r.brokers, &r.queues, &r.selectors, &r.reasons)
	if errors.Is(err, pgx.ErrNoRows) { // another process has adopted them
		return 0, nil
	}
	if err != nil {
		return 0, err
	}

	r.dropUnrouted()
	n := len(r.seqs)
	args := r.addTo(stmt.Args{
		"topic":    topic,
		"token":    token,
		"in_doubt": slices.Repeat([]bool{true}, n),
		"parked":   make([]bool, n),
		"errors":   make([]string, n),
	})

	batch = &pgx.Batch{}
	batch.Queue(moveToPending, args).QueryRow(func(row pgx.Row) error { return row.Scan(&adopted) })
	batch.Queue(endSending, stmt.Args{"topics": []string{topic}, "tokens": []string{token}})

	err = tx.SendBatch(ctx, batch).Close()
	return adopted, err
}
