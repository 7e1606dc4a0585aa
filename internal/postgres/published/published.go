// Package published stores the messages that were published in SQL, with txsvc.publish, until they are sent. They have
// their own small table, which is emptied in bulk, because claims and marks in the large table of transactions would cost
// more than the rest of a delivery.
//
// A process takes the first messages of a topic. Before it sends any, it notes which messages it sends to which queues, so
// that others know what may already be visible if it dies. Meanwhile no other process takes messages of this topic. So
// single messages need no leases, and no position in the table is stored, which a late COMMIT could fall behind.
package published

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// Messages are the published messages of a database. They are safe for concurrent use.
type Messages struct {
	db *postgres.DB
	// tokens has, by topic, the token in txsvc.senders under which this process has last taken messages. Each TakePublished makes a
	// new one, so that a FinishPublished that arrives late cannot release the next batch.
	tokens  sync.Map
	waiters waiters
}

// New returns the published messages of the database.
func New(db *postgres.DB) *Messages { return &Messages{db: db} }

func (m *Messages) token(topic string) string {
	stored, _ := m.tokens.Load(topic)
	token, _ := stored.(string)
	return token
}

// settings make PostgreSQL follow the index, because the table's statistics are always out of date. Then one plan fits all batches.
const settings = `SELECT set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
	set_config('enable_sort', 'off', true), set_config('jit', 'off', true), set_config('plan_cache_mode', 'force_generic_plan', true)`

// WaitingTopics returns the topics that have messages to send.
func (m *Messages) WaitingTopics(ctx context.Context, topics []string) ([]string, error) {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	var names []string
	batch := &pgx.Batch{}
	batch.Queue(settings)
	batch.Queue(waiting, topics).Query(func(found pgx.Rows) error {
		var topic string
		var newest int64
		_, err := pgx.ForEachRow(found, []any{&topic, &newest}, func() error {
			if m.waiters.hasWork(topic, newest) {
				names = append(names, topic)
			}
			return nil
		})
		return err
	})
	if err := m.db.Pool().SendBatch(ctx, batch).Close(); err != nil {
		return nil, fmt.Errorf("looking for published messages: %w", err)
	}
	return names, nil
}

// ArchivePublished stores that some of the taken messages are visible, while others are still being sent. It waits for the disk,
// because txsvc.senders soon stops naming the messages. If a crash brought their rows back, they would be sent again.
func (m *Messages) ArchivePublished(ctx context.Context, topic string, sent []txn.Publication, at time.Time) error {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	batch.Queue(settings)
	queueArchive(batch, topic, sent, at)
	batch.Queue(`COMMIT`)
	if err := m.db.Write(ctx, func(conn *pgx.Conn) error { return conn.SendBatch(ctx, batch).Close() }); err != nil {
		return fmt.Errorf("archiving published messages of topic %s: %w", topic, err)
	}
	failpoint.Hit("relay-archived")
	return nil
}

func queueArchive(batch *pgx.Batch, topic string, sent []txn.Publication, at time.Time) {
	batch.Queue(archive, slices.Concat([]any{topic}, routesOf(sent).args(), []any{rows.Stamp(at)})...)
}

// VacuumPublished frees the space of sent messages. It does nothing if the role lacks the right, or if another vacuum is running.
func (m *Messages) VacuumPublished(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var allowed bool
	err := m.db.Pool().QueryRow(ctx, mayVacuum).Scan(&allowed)
	if err == nil && allowed {
		_, err = m.db.Pool().Exec(ctx, vacuum)
	}
	if err != nil {
		return fmt.Errorf("vacuuming published messages: %w", err)
	}
	return nil
}

// FinishPublished ends what TakePublished began. The messages in sent are visible, and the ones in moved become
// transactions. All others stay in place, and were certainly not sent.
func (m *Messages) FinishPublished(ctx context.Context, topic string, sent []txn.Publication, at time.Time, moved []txn.Moved) error {
	err := m.writeRows(ctx, topic, func(ctx context.Context, conn *pgx.Conn) error {
		batch := &pgx.Batch{}
		batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
		batch.Queue(settings)
		if len(moved) == 0 { // after a crash that forgets this, another process takes over and looks for the messages
			batch.Queue(`SET LOCAL synchronous_commit TO off`)
		}
		if len(sent) > 0 {
			queueArchive(batch, topic, sent, at)
		}
		if len(moved) > 0 {
			queueMoves(batch, topic, m.token(topic), moved)
		}
		batch.Queue(end, topic, m.token(topic)) // last, so that the topic is not locked while large arrays travel
		batch.Queue(`COMMIT`)
		return conn.SendBatch(ctx, batch).Close()
	})
	if err != nil {
		return fmt.Errorf("noting that published messages of topic %s are sent: %w", topic, err)
	}
	return nil
}

const uniqueViolation = "23505"

// writeRows runs a transaction that turns taken messages into rows of txsvc.transactions. If other rows have some of their ids, it
// renames those messages and runs the transaction again.
func (m *Messages) writeRows(ctx context.Context, topic string, do func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	for {
		err := m.db.Write(ctx, func(conn *pgx.Conn) error { return do(ctx, conn) })
		if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != uniqueViolation {
			return err
		}
		if tag, failed := m.db.Pool().Exec(ctx, rename, topic); failed != nil || tag.RowsAffected() == 0 {
			return errors.Join(err, failed)
		}
	}
}

// queueMoves adds the statement that turns messages into transactions.
func queueMoves(batch *pgx.Batch, topic, token string, moved []txn.Moved) {
	slices.SortFunc(moved, func(a, b txn.Moved) int { return cmp.Compare(a.Place, b.Place) })
	var r routes
	sent, parked, reasons := make([]bool, len(moved)), make([]bool, len(moved)), make([]string, len(moved))
	for i := range moved {
		r.add(&moved[i].Publication)
		sent[i], parked[i], reasons[i] = moved[i].Sent, moved[i].Parked, moved[i].Reason
	}
	batch.Queue(move, slices.Concat([]any{topic}, r.args(), []any{sent, parked, reasons, token})...)
}
