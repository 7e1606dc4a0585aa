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
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	err = m.db.Write(ctx, func(conn *pgx.Conn) error {
		taken = nil
		batch := &pgx.Batch{}
		batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`) // the messages have to be read after the topic is taken
		batch.Queue(settings)
		batch.Queue(begin, topic, m.self)
		batch.Queue(first, topic, limit, takeBytes)
		results := conn.SendBatch(ctx, batch)
		if taken, err = readTaken(results); err != nil {
			return errors.Join(err, results.Close())
		}
		if err := results.Close(); err != nil {
			return err
		}
		route(taken)
		chosen := taken[:0]
		for _, p := range taken {
			if p.Route.Queue.Broker != "" || p.Refused != "" {
				chosen = append(chosen, p)
			}
		}
		if taken = chosen; len(taken) == 0 {
			return errNothing
		}
		writeBefore = time.Now().Add(m.db.Timing().WriteWithin)
		batch = &pgx.Batch{}
		r := routesOf(taken)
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

func readTaken(results pgx.BatchResults) ([]txn.Publication, error) {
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
	taken, err := pgx.CollectRows(found, scan)
	if err == nil && len(taken) == 0 {
		err = errNothing
	}
	return taken, err
}

// scan reads the columns of the query first.
func scan(row pgx.CollectableRow) (txn.Publication, error) {
	p := txn.Publication{}
	m := &p.Message
	var properties []byte
	err := row.Scan(&m.Topic, &p.Place, &m.UniqKey, &m.TxID, &m.Parent, &m.ShardKey, &m.Tag, &m.Keys, &properties, &m.Traceparent, &p.SelectorArg, &m.Body,
		&p.CreatedAt, &p.Ordered, &p.Behind)
	if err == nil && properties != nil {
		err = json.Unmarshal(properties, &m.Properties)
	}
	m.Kind = txn.PublishKind
	return p, err
}

// FinishPublished ends what TakePublished began. The messages in sent are visible, and the ones in moved become
// transactions. All others stay in place, and were certainly not sent. sent must have the order in which they were taken.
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
		r := routesOf(sent)
		batch.Queue(archive, slices.Concat([]any{topic}, r.args(), []any{rows.Stamp(at)})...)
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

// routes are messages with their queues, in the form of txsvc.senders.
type routes struct {
	places  []int64
	numbers []int32 // number of each message's route, from 1
	known   map[txn.Route]int32

	brokers            []string
	queues             []int32
	selectors, reasons []string
}

func routesOf(all []txn.Publication) *routes {
	r := &routes{places: make([]int64, 0, len(all)), numbers: make([]int32, 0, len(all))}
	for i := range all {
		r.add(&all[i])
	}
	return r
}

func (r *routes) add(p *txn.Publication) {
	number, ok := r.known[p.Route]
	if !ok {
		if r.known == nil {
			r.known = make(map[txn.Route]int32)
		}
		r.brokers = append(r.brokers, p.Route.Queue.Broker)
		r.queues = append(r.queues, int32(p.Route.Queue.ID)) //nolint:gosec // a queue's id is that small
		r.selectors = append(r.selectors, rows.SelectorText(p.Route))
		r.reasons = append(r.reasons, p.Route.Reason)
		number = int32(len(r.brokers)) //nolint:gosec // there are few
		r.known[p.Route] = number
	}
	r.places = append(r.places, p.Place)
	r.numbers = append(r.numbers, number)
}

func (r *routes) args() []any {
	return []any{r.places, r.numbers, r.brokers, r.queues, r.selectors, r.reasons}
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

// DeclaredTopics returns the declared topics among the names, with the settings of the process that declared them last.
func (m *Messages) DeclaredTopics(ctx context.Context, names []string) ([]txn.DeclaredTopic, error) {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	found, err := m.db.Pool().Query(ctx, `SELECT name, ordered, selector FROM txsvc.topics WHERE name = ANY ($1) ORDER BY name`, names)
	if err != nil {
		return nil, fmt.Errorf("reading which topics messages can be published to: %w", err)
	}
	topics, err := pgx.CollectRows(found, pgx.RowToStructByPos[txn.DeclaredTopic])
	if err != nil {
		return nil, fmt.Errorf("reading which topics messages can be published to: %w", err)
	}
	return topics, nil
}

// Declare stores the topics to which messages can be published, with the selectors that this process uses for them.
func (m *Messages) Declare(ctx context.Context, topics []txn.DeclaredTopic) error {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	batch := &pgx.Batch{}
	for _, t := range topics {
		batch.Queue(declare, t.Name, t.Ordered, t.Selector, rows.LineSeed(t.Name))
	}
	if err := m.db.Pool().SendBatch(ctx, batch).Close(); err != nil {
		return fmt.Errorf("saying which topics messages can be published to: %w", err)
	}
	return nil
}

// Doze turns on notifications for each message that is published to one of the topics. It returns false if that does not
// work for all of them.
func (m *Messages) Doze(ctx context.Context, topics []string) (notified bool, err error) {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	if err := m.db.Pool().QueryRow(ctx, doze, topics).Scan(&notified); err != nil {
		return false, fmt.Errorf("asking for notifications of published messages: %w", err)
	}
	return notified, nil
}

// Rouse turns the notifications off again.
func (m *Messages) Rouse(ctx context.Context, topics []string) error {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	if _, err := m.db.Pool().Exec(ctx, rouse, topics); err != nil {
		return fmt.Errorf("ending notifications of published messages: %w", err)
	}
	return nil
}

// Overdue returns the topics whose first message has waited for more than a minute, sorted.
func (m *Messages) Overdue(ctx context.Context) (topics []string, err error) {
	if err := m.db.Pool().QueryRow(ctx, overdue).Scan(&topics); err != nil {
		return nil, fmt.Errorf("looking for published messages that wait: %w", err)
	}
	return topics, nil
}
