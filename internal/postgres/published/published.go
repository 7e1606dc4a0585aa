// Package published stores the messages that were published in SQL, with txsvc.publish, until they are sent. They have
// their own small table, which is emptied in bulk, because claims and marks in the large table of transactions would cost
// more than the rest of a delivery.
//
// A process takes the first messages of a topic. Before it sends any, it notes which messages it sends to which queues, so
// that others know what may already be visible if it dies. Meanwhile no other process takes messages of this topic. So
// single messages need no leases, and nobody has to remember a position in the table, which a late COMMIT could fall
// behind.
package published

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/txsvc/txsvc/internal/failpoint"
	"github.com/txsvc/txsvc/internal/postgres"
	"github.com/txsvc/txsvc/internal/postgres/rows"
	"github.com/txsvc/txsvc/internal/txn"
)

// Messages are the published messages of a database. They are safe for concurrent use.
type Messages struct {
	db   *postgres.DB
	self string // name of this process in txsvc.senders
}

// New returns the published messages of the database.
func New(db *postgres.DB) *Messages { return &Messages{db: db, self: uuid.NewString()} }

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
	batch.Queue(waiting, topics).Query(func(found pgx.Rows) (err error) {
		names, err = pgx.CollectRows(found, pgx.RowTo[string])
		return err
	})
	if err := m.db.Pool().SendBatch(ctx, batch).Close(); err != nil {
		return nil, fmt.Errorf("looking for published messages: %w", err)
	}
	return names, nil
}

// errNothing ends a transaction without work.
var errNothing = errors.New("nothing to do")

// TakePublished takes up to limit messages from the front of the topic, and calls route to choose their queues. It returns
// the messages that have got a queue or can never get one. This process may send them until writeBefore. It returns none
// while another process sends.
func (m *Messages) TakePublished(ctx context.Context, topic string, limit int, route func([]txn.Publication)) (taken []txn.Publication, writeBefore time.Time, err error) {
	return m.take(ctx, begin, topic, limit, nil, route)
}

// TakeMorePublished takes further messages, after all that this process has taken have become visible. unarchived has those for
// which ArchivePublished has not succeeded yet: it passes them over, and txsvc.senders goes on naming them. It returns none if another
// process has taken over.
func (m *Messages) TakeMorePublished(ctx context.Context, topic string, limit int, unarchived []txn.Publication, route func([]txn.Publication)) (
	taken []txn.Publication, writeBefore time.Time, err error,
) {
	defer failpoint.Hit("relay-took-more")
	return m.take(ctx, resume, topic, limit, unarchived, route)
}

// take takes messages if the statement lock gets the topic's row in txsvc.senders.
func (m *Messages) take(ctx context.Context, lock, topic string, limit int, unarchived []txn.Publication, route func([]txn.Publication)) (
	taken []txn.Publication, writeBefore time.Time, err error,
) {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	err = m.db.Write(ctx, func(conn *pgx.Conn) error {
		taken = nil
		batch := &pgx.Batch{}
		batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`) // the messages have to be read after the topic is taken
		batch.Queue(settings)
		batch.Queue(lock, topic, m.self)
		batch.Queue(first, topic, limit, takeBytes, routesOf(unarchived).places)
		results := conn.SendBatch(ctx, batch)
		if taken, err = readTaken(results, topic, limit); err != nil {
			return errors.Join(err, results.Close())
		}
		if err := results.Close(); err != nil {
			return err
		}
		route(taken)
		taken = slices.DeleteFunc(taken, func(p txn.Publication) bool { return p.Route.Queue.Broker == "" && p.Refused == "" })
		if len(taken) == 0 {
			return errNothing
		}
		writeBefore = time.Now().Add(m.db.Timing().WriteWithin)
		batch = &pgx.Batch{}
		r := routesOf(unarchived, taken)
		batch.Queue(note, append([]any{topic, m.db.Timing().Lease()}, r.args()...)...)
		batch.Queue(`COMMIT`)
		return conn.SendBatch(ctx, batch).Close()
	})
	if errors.Is(err, errNothing) {
		return nil, time.Time{}, nil
	}
	if err != nil {
		return nil, time.Time{}, fmt.Errorf("taking published messages of topic %s: %w", topic, err)
	}
	return taken, writeBefore, nil
}

func readTaken(results pgx.BatchResults, topic string, limit int) ([]txn.Publication, error) {
	for range 2 { // BEGIN, settings
		if _, err := results.Exec(); err != nil {
			return nil, err
		}
	}
	tag, err := results.Exec()
	if err != nil {
		return nil, err
	}
	if tag.RowsAffected() == 0 {
		return nil, errNothing
	}
	found, err := results.Query()
	if err != nil {
		return nil, err
	}
	taken, err := scanTaken(found, topic, limit)
	if err == nil && len(taken) == 0 {
		err = errNothing
	}
	return taken, err
}

// fewMessages is the size of a batch above which the batch is expected to be full.
const fewMessages = 256

// scanTaken reads the rows of the query first.
func scanTaken(found pgx.Rows, topic string, limit int) (taken []txn.Publication, err error) {
	p := txn.Publication{Message: txn.Message{Topic: topic, Kind: txn.PublishKind}}
	m := &p.Message
	var properties, selectorArg []byte
	columns := []any{
		&p.Place, &m.UniqKey, &m.TxID, &m.Parent, &m.ShardKey, &m.Tag, &m.Keys, &properties, &m.Traceparent, &selectorArg, &m.Body,
		&p.CreatedAt, &p.Ordered, &p.Behind,
	}
	_, err = pgx.ForEachRow(found, columns, func() error {
		m.TxID, p.SelectorArg = cmp.Or(m.TxID, m.UniqKey), selectorArg
		if properties != nil {
			if err := json.Unmarshal(properties, &m.Properties); err != nil {
				return err
			}
		}
		if len(taken) == fewMessages {
			taken = slices.Grow(taken, limit-fewMessages)
		}
		taken = append(taken, p)
		m.Keys, m.Properties, m.Body, selectorArg = nil, nil, nil, nil // the next row must not share their memory
		return nil
	})
	return taken, err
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
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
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
		queueMoves(batch, topic, moved)
	}
	batch.Queue(end, topic, m.self)
	batch.Queue(`COMMIT`)
	err := m.db.Write(ctx, func(conn *pgx.Conn) error { return conn.SendBatch(ctx, batch).Close() })
	if err != nil {
		return fmt.Errorf("noting that published messages of topic %s are sent: %w", topic, err)
	}
	return nil
}

// queueMoves adds the statement that turns messages into transactions.
func queueMoves(batch *pgx.Batch, topic string, moved []txn.Moved) {
	slices.SortFunc(moved, func(a, b txn.Moved) int { return cmp.Compare(a.Place, b.Place) })
	var r routes
	sent, parked, reasons := make([]bool, len(moved)), make([]bool, len(moved)), make([]string, len(moved))
	for i := range moved {
		r.add(&moved[i].Publication)
		sent[i], parked[i], reasons[i] = moved[i].Sent, moved[i].Parked, moved[i].Reason
	}
	batch.Queue(move, slices.Concat([]any{topic}, r.args(), []any{sent, parked, reasons})...)
}

// AdoptPublished takes over the messages that dead processes were sending, and makes them pending transactions, because
// they may be visible. It returns how many.
func (m *Messages) AdoptPublished(ctx context.Context) (adopted int64, err error) {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	var any bool
	if err := m.db.Pool().QueryRow(ctx, anyAbandoned).Scan(&any); err != nil || !any {
		return 0, err
	}
	err = m.db.Write(ctx, func(conn *pgx.Conn) error {
		return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
			adopted, err = adopt(ctx, tx)
			return err
		})
	})
	if err != nil {
		return 0, fmt.Errorf("taking over published messages of a process that is gone: %w", err)
	}
	return adopted, nil
}

func adopt(ctx context.Context, tx pgx.Tx) (adopted int64, err error) {
	found, err := tx.Query(ctx, abandoned)
	if err != nil {
		return 0, err
	}
	type sending struct {
		Topic, Sender      string
		Places             []int64
		Numbers            []int32
		Brokers            []string
		Queues             []int32
		Selectors, Reasons []string
	}
	all, err := pgx.CollectRows(found, pgx.RowToStructByPos[sending])
	if err != nil {
		return 0, err
	}
	if _, err := tx.Exec(ctx, settings); err != nil {
		return 0, err
	}
	for _, s := range all {
		sent := slices.Repeat([]bool{true}, len(s.Places))
		tag, err := tx.Exec(ctx, move, s.Topic, s.Places, s.Numbers, s.Brokers, s.Queues, s.Selectors, s.Reasons,
			sent, make([]bool, len(sent)), make([]string, len(sent)))
		if err != nil {
			return 0, err
		}
		if _, err := tx.Exec(ctx, end, s.Topic, s.Sender); err != nil {
			return 0, err
		}
		adopted += tag.RowsAffected()
	}
	return adopted, nil
}
