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
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/txsvc/txsvc/internal/txn"
	"github.com/txsvc/txsvc/internal/util/failpoint"
)

// errNothing ends a transaction without work.
var errNothing = errors.New("nothing to do")

// TakePublished takes up to limit messages from the front of the topic, and calls route to choose their queues. It returns
// the messages that have got a queue or can never get one. This process may send them until writeBefore. It returns none
// while another process sends. Later calls pass over messages that route has marked with Waits, and retry them now and then.
func (m *Messages) TakePublished(ctx context.Context, topic string, limit int, route func([]txn.Publication)) (taken []txn.Publication, writeBefore time.Time, err error) {
	return m.take(ctx, "", topic, limit, nil, route)
}

// TakeMorePublished takes further messages, after all that this process has taken have become visible. unarchived has those for
// which ArchivePublished has not succeeded yet: it passes them over, and txsvc.senders goes on naming them. It returns none if another
// process has taken over.
func (m *Messages) TakeMorePublished(ctx context.Context, topic string, limit int, unarchived []txn.Publication, route func([]txn.Publication)) (
	taken []txn.Publication, writeBefore time.Time, err error,
) {
	defer failpoint.Hit("relay-took-more")
	return m.take(ctx, m.token(topic), topic, limit, unarchived, route)
}

// note stores what the process is about to send, and until when the broker may execute it. It does nothing unless
// the token is still $9.
const note = `UPDATE txsvc.senders SET until = clock_timestamp() + $2::interval, places = $3, routes = $4, brokers = $5, queues = $6, selectors = $7, reasons = $8,
	sender = $10 WHERE topic = $1 AND coalesce(sender, '') = $9`

// take takes messages under the token that this process holds. Without one, the topic has to be free.
func (m *Messages) take(ctx context.Context, held, topic string, limit int, unarchived []txn.Publication, route func([]txn.Publication)) (
	taken []txn.Publication, writeBefore time.Time, err error,
) {
	ctx, cancel := m.db.Bounded(ctx)
	defer cancel()
	token := cmp.Or(held, uuid.NewString())
	err = m.db.Write(ctx, func(conn *pgx.Conn) error {
		var observed string
		began, o := time.Now(), outcome{after: m.waiters.after(topic)}
		if observed, taken, err = read(ctx, conn, held, topic, o.after, limit, unarchived); err != nil {
			return err
		}
		taken = o.route(taken, route)
		o.took = time.Since(began)
		m.waiters.note(topic, o)
		if len(taken) == 0 {
			return errNothing
		}
		writeBefore = time.Now().Add(m.db.Timing().WriteWithin)
		args := slices.Concat([]any{topic, m.db.Timing().Lease()}, routesOf(unarchived, taken).args(), []any{observed, token})
		noted := false
		batch := &pgx.Batch{}
		batch.Queue(note, args...).Exec(func(tag pgconn.CommandTag) error { noted = tag.RowsAffected() > 0; return nil })
		batch.Queue(`COMMIT`)
		if err := conn.SendBatch(ctx, batch).Close(); err != nil || noted {
			return err
		}
		return errNothing // another process was faster
	})
	if errors.Is(err, errNothing) {
		return nil, time.Time{}, nil
	}
	if err != nil {
		return nil, time.Time{}, fmt.Errorf("taking published messages of topic %s: %w", topic, err)
	}
	m.tokens.Store(topic, token)
	return taken, writeBefore, nil
}

// route lets choose pick the queues of a batch, and fills in the outcome. It returns the messages that have a queue or are refused.
func (o *outcome) route(all []txn.Publication, choose func([]txn.Publication)) []txn.Publication {
	waits := func(p txn.Publication) bool {
		if p.Waits {
			o.lastWaiter = max(o.lastWaiter, p.Place)
		}
		return p.Waits
	}
	if len(all) > 0 {
		o.end = all[len(all)-1].Place
	}
	if all = slices.DeleteFunc(all, waits); len(all) > 0 { // these follow an earlier message of their key
		choose(all)
	}
	all = slices.DeleteFunc(all, func(p txn.Publication) bool { return waits(p) || p.Route.Queue.Broker == "" && p.Refused == "" })
	o.routed = len(all) > 0
	return all
}

// takeBytes bounds the bodies that are taken at once, in bytes. A single body may be larger.
const takeBytes = 16 << 20

// observe returns the token of a topic if the topic is available: nothing is being sent and $2 is empty, or $2 is the sender's token.
// The token changes whenever sending begins or ends. No lock is taken, because a paused process would hold it.
const observe = `SELECT coalesce(sender, '') FROM txsvc.senders WHERE topic = $1 AND CASE WHEN places IS NULL THEN $2::text = '' ELSE sender = $2 END`

// firstSmall reads the first $5 messages of an available topic behind the place $6, except those at the sorted places $4. It cannot
// begin behind these places, because a late COMMIT may have added an earlier one. It leaves out the bodies that have more than their
// share of $3 bytes. An ordered message waits if the first message of its key is before the batch; the form of that subquery leaves
// only the index on lines.
const firstSmall = `SELECT n, uniq_key, coalesce(id, ''), coalesce(parent, ''), shard_key, coalesce(tag, ''), keys, properties, coalesce(traceparent, ''),
		selector_arg, created_at, ordered,
		ordered AND EXISTS (SELECT FROM txsvc.transactions t
			WHERE t.topic = p.topic AND t.shard_key = p.shard_key AND t.ordered AND t.delivery = 'pending' AND t.line < p.n) AS behind,
		$6::bigint > 0 AND ordered AND (SELECT q.n FROM txsvc.published q
			WHERE q.topic = p.topic AND q.shard_key >= p.shard_key AND q.ordered ORDER BY q.shard_key, q.n LIMIT 1) <= $6 AS waits,
		CASE WHEN octet_length(body) <= $3::bigint / $5::bigint THEN body END
	FROM txsvc.published p
	WHERE topic = $1 AND n > $6 AND n IS DISTINCT FROM ($4::bigint[])[width_bucket(n, $4::bigint[])]
		AND EXISTS (SELECT FROM txsvc.senders WHERE topic = $1 AND CASE WHEN places IS NULL THEN $2::text = '' ELSE sender = $2 END)
	ORDER BY n LIMIT $5`

// first is like firstSmall, but reads messages until their bodies have $3 bytes together. The running sum doubles the cost of each row.
const first = `SELECT n, uniq_key, coalesce(id, ''), coalesce(parent, ''), shard_key, coalesce(tag, ''), keys, properties, coalesce(traceparent, ''),
		selector_arg, created_at, ordered,
		ordered AND EXISTS (SELECT FROM txsvc.transactions t
			WHERE t.topic = p.topic AND t.shard_key = p.shard_key AND t.ordered AND t.delivery = 'pending' AND t.line < p.n) AS behind,
		$6::bigint > 0 AND ordered AND (SELECT q.n FROM txsvc.published q
			WHERE q.topic = p.topic AND q.shard_key >= p.shard_key AND q.ordered ORDER BY q.shard_key, q.n LIMIT 1) <= $6 AS waits,
		body
	FROM (SELECT *, sum(octet_length(body)) OVER (ORDER BY n ROWS UNBOUNDED PRECEDING) - octet_length(body) AS before
		FROM (SELECT * FROM txsvc.published p
			WHERE topic = $1 AND n > $6 AND n IS DISTINCT FROM ($4::bigint[])[width_bucket(n, $4::bigint[])]
				AND EXISTS (SELECT FROM txsvc.senders WHERE topic = $1 AND CASE WHEN places IS NULL THEN $2::text = '' ELSE sender = $2 END)
			ORDER BY n LIMIT $5) AS p) AS p
	WHERE before < $3 ORDER BY n`

// read begins a transaction, and returns the topic's token and then its first messages behind a place. While the token stays the same, no other
// process has sent them.
func read(ctx context.Context, conn *pgx.Conn, held, topic string, after int64, limit int, except []txn.Publication) (token string, found []txn.Publication, err error) {
	var tokens []string
	batch := &pgx.Batch{}
	batch.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	batch.Queue(settings)
	batch.Queue(observe, topic, held).Query(func(rows pgx.Rows) (err error) {
		tokens, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	})
	fetch := func(batch *pgx.Batch, query string) error {
		batch.Queue(query, topic, held, takeBytes, routesOf(except).places, limit, after).Query(func(rows pgx.Rows) (err error) {
			found, err = scanTaken(rows, topic, limit)
			return err
		})
		return conn.SendBatch(ctx, batch).Close()
	}
	err = fetch(batch, firstSmall)
	if err == nil && slices.ContainsFunc(found, func(p txn.Publication) bool { return p.Message.Body == nil }) {
		err = fetch(&pgx.Batch{}, first)
	}
	if err != nil {
		return "", nil, err
	}
	if len(tokens) == 0 {
		return "", nil, errNothing
	}
	return tokens[0], found, nil
}

// fewMessages is the size of a batch above which the batch is expected to be full.
const fewMessages = 256

// scanTaken reads the rows of first and firstSmall.
func scanTaken(found pgx.Rows, topic string, limit int) (taken []txn.Publication, err error) {
	p := txn.Publication{Message: txn.Message{Topic: topic, Kind: txn.PublishKind}}
	m := &p.Message
	var properties, selectorArg []byte
	columns := []any{
		&p.Place, &m.UniqKey, &m.TxID, &m.Parent, &m.ShardKey, &m.Tag, &m.Keys, &properties, &m.Traceparent, &selectorArg,
		&p.CreatedAt, &p.Ordered, &p.Behind, &p.Waits, &m.Body,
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
